# Undoes a journal without the program, as src/cli/changes/undo.ts does with it. The build puts this file into postrm.
# A line's fields only ever become arguments. src/cli/changes/journal-file.ts has the format.

tab=$(printf '\t')

say() { printf 'starling: %s\n' "$*" | tr '\t' ' ' | tr -d '\000-\011\013-\037\177'; }

# Reads the journals on the standard input. $1 says which other agent runs: none, image or by-hand.
undo_journal() (
    set -f
    other_agent=$1
    changed_files=
    while IFS= read -r line; do
        body=${line#* }
        if [ "${line%% *}" != "$(printf %s "$body" | sha256sum | cut -c -12)" ]; then
            say "ignored a damaged line of the journal: $line"
            continue
        fi
        area=${body%% *}
        IFS=$tab
        # shellcheck disable=SC2086
        set -- ${body#* }
        unset IFS
        # Another agent needs the ports, networks and routes. Unless it came with the image, it may also use our files.
        case "$other_agent $area" in
            none* | *service | 'image settings') undo_entry "$@" < /dev/null ;;
            *firewall) say "another agent runs, so this stays: $*" ;;
        esac
    done
    printf %s "$changed_files" | sort -u | while IFS= read -r path; do
        [ ! -e "$path" ] || say "kept $path, which you have written or changed"
    done
)

# Prints the lines of the journals that exist, each once. An editor may have added a BOM, CRs or comments.
read_journals() (
    export LC_ALL=C
    for file; do
        [ ! -f "$file" ] || { tr '\r' '\n' < "$file" && echo; }
    done | sed "s/^$(printf '\357\273\277')//; /^#/d; /^[[:space:]]*\$/d" |
        cat -n | sort -s -u -t "$tab" -k 2 | sort -n | cut -f 2-
)

undo_entry() {
    case "$1 $#" in
        'file 3') undo_file "$2" "$3" ;;
        # dpkg deletes the only file that gets a line.
        'line 3') ;;
        'directory 2') rmdir -- "$2" 2> /dev/null || true ;;
        'ufw 2') undo_ufw "$2" ;;
        'firewalld 5') undo_firewalld "$2" "$3" "$4" "$5" ;;
        'network 5') undo_network "$2" "$3" "$4" "$5" ;;
        'routes 4')
            [ -z "$(ip "-$2" route show proto "$3" table "$4" 2> /dev/null)" ] ||
                try "remove the IPv$2 routes of protocol $3" ip "-$2" route flush proto "$3" table "$4"
            ;;
        'link 2') undo_link "$2" ;;
        'bridge-flags 2')
            ! succeeds ip link show dev "$2" || try "remove the netfilter flags of $2" \
                ip link set dev "$2" type bridge nf_call_iptables 0 nf_call_ip6tables 0
            ;;
        'rules 2')
            ! nft list chains 2> /dev/null | grep -qi starling ||
                say "the agent's own firewall rules stay until the next boot"
            ;;
        'forwarding 2') undo_forwarding "$2" ;;
        'note 2') say "$2" ;;
        *) say "ignored a line of the journal from a later version: $*" ;;
    esac
}

succeeds() { "$@" > /dev/null 2>&1; }

# Runs a command. If that fails, says that $1 cannot be done.
try() {
    what=$1
    shift
    # Docker ends its errors with the exit code.
    output=$("$@" 2>&1) || say "cannot $what ($(printf '%s\n' "$output" | grep -v '^exit status' | tail -n 1))"
}

undo_file() {
    try "remove $1.starling-draft" rm -f -- "$1.starling-draft"
    if [ -f "$1" ] && [ ! -L "$1" ] && [ "$(sha256sum < "$1")" = "$2  -" ]; then
        try "remove $1" rm -- "$1"
    else
        changed_files="$changed_files$1
"
    fi
}

# With the comment, ufw spares the same rule if it is the operator's.
undo_ufw() {
    succeeds command -v ufw || return 0
    # shellcheck disable=SC2086
    case $1 in
        'route '*) try "remove ufw's rule $1" ufw route delete ${1#route } comment starling ;;
        *) try "remove ufw's rule $1" ufw delete $1 comment starling ;;
    esac
}

undo_firewalld() {
    scope=$1 type=$2 name=$3 item=$4
    # `firewall-cmd --state` would wait ten seconds for a firewalld that is stopped.
    if (set +f && grep -qsx firewalld /proc/[0-9]*/comm); then
        set -- firewall-cmd
        [ "$scope" = runtime ] || set -- "$@" --permanent
    elif [ "$scope" = permanent ]; then
        set -- firewall-offline-cmd
    else
        return 0
    fi
    query="--info-$type=$name" removal="--delete-$type=$name"
    if [ "$item" != itself ]; then
        query="--query-$item" removal="--remove-$item"
        [ "$name" = - ] || set -- "$@" "--$type=$name"
    fi
    # The exit codes mean no, no such zone, no such program and no such policy.
    succeeds "$@" "$query" || case $? in 1 | 112 | 127 | 140) return 0 ;; esac
    if [ "$scope $item" = 'runtime itself' ]; then
        # A reload discards runtime changes, and only the program can check that there are none.
        say "firewalld keeps the $type $name until it reloads"
    elif [ "$item" = itself ] && is_used_by_operator "$type" "$name"; then
        say "kept the $type $name, because rules of yours use it"
    else
        try "run $* $removal" "$@" "$removal"
    fi
}

is_used_by_operator() {
    folder=policies
    if [ "$1" = zone ]; then
        folder=zones
        ! grep -qrsF --include='*.xml' "zone name=\"$2\"" /etc/firewalld/policies || return 0
    fi
    grep -qsE '<(rule|service|port|protocol|source|interface|masquerade|forward-port|icmp-block)' \
        "/etc/firewalld/$folder/$2.xml"
}

undo_network() {
    name=$3 driver=$4
    case $1 in
        docker) field=.IPAM.Driver && set -- docker -H "$2" ;;
        *) field=.Driver && set -- podman ;;
    esac
    succeeds command -v "$1" || return 0
    succeeds "$@" version || { say "cannot remove network $name ($1 does not answer)" && return 0; }
    format="{{$field}} {{range .Labels}}label {{end}}{{range \$key, \$_ := .Options}}{{\$key}} {{end}}"
    found=$("$@" network inspect -f "$format" -- "$name" 2> /dev/null)
    [ "${found%% *}" = "$driver" ] || return 0
    for word in ${found#* }; do
        is_own_option "$word" || { say "kept network $name, which you have made" && return 0; }
    done
    try "remove network $name" "$@" network rm -- "$name"
}

is_own_option() {
    case ${1#com.docker.network.} in
        bridge | mtu | cni_path | driver.mtu | enable_ipv[46]) ;;
        bridge.name | bridge.enable_ip_masquerade | bridge.gateway_mode_ipv[46]) ;;
        # dockerd adds the default-network-opts of its settings to each network.
        *) grep -qsF "\"$1\"" /etc/docker/daemon.json ;;
    esac
}

undo_link() {
    succeeds ip link show dev "$1" || return 0
    if [ -n "$(ip link show master "$1")" ]; then
        say "cannot remove $1 (containers still use it)"
    else
        try "remove $1" ip link delete dev "$1"
    fi
}

# Since the removal, the host may have booted, or another program may have come to rely on forwarding.
undo_forwarding() {
    net=/proc/sys/net
    marker=$(cat $net/ipv4/conf/lo/tag)
    case "$1 $marker" in
        '4 8'[34][13]?) digit=3 switch=$net/ipv4/ip_forward ;;
        '6 8'[34]?[13]) digit=4 switch=$net/ipv6/conf/all/forwarding ;;
        *) return 0 ;;
    esac
    if may_need_forwarding; then
        say "IPv$1 forwarding stays on until the next boot"
        return 0
    fi
    # With IPv4 forwarding off, the kernel sets this to 1, even if the operator had set it to 0.
    redirects=$(cat $net/ipv4/conf/all/accept_redirects)
    echo 0 > "$switch" && echo "$redirects" > $net/ipv4/conf/all/accept_redirects &&
        echo "$marker" | sed "s/./0/$digit" > $net/ipv4/conf/lo/tag || say "cannot switch IPv$1 forwarding off"
}

may_need_forwarding() {
    # starling's own bridge is listed too while it has containers.
    { ip -brief link show type bridge | grep -v '^starling0 '; ip link show master starling0; } 2> /dev/null | grep -q . ||
        { nft list ruleset | sed '/^table [a-z0-9]* starling/,/^}/d'; iptables-save -t nat; } 2> /dev/null |
        grep -iE 'masquerade|snat' | grep -qv mark ||
        grep -rqsE '^[^#;]*(ip_forward|all.forwarding) *= *1' /etc/sysctl.conf /etc/sysctl.d
}

# Removes the files that src/adapters/store/state-files.ts knows from the directory $1.
remove_state() {
    names='identity|wireguard-secret|own|known|lists|leases|lock|reserve|docker-network|docker-labels|compose-projects'
    names="$names|compose-[[:alnum:]_.-]+[.](resolv|hosts|file)|firewall|kubernetes[.]yaml"
    node='12D3Koo[[:alnum:]_]{45}'
    sqlite='(-wal|-shm|-journal)?'
    names="$names|($names|$node)([.][0-9a-f]+)?[.][0-9]+[.]tmp$sqlite|leases([.]unreadable-[0-9]+)?$sqlite"
    names="$names|[.]doctor-[0-9]+-[0-9]+|lists/$node([.][0-9a-f.]+[.]tmp)?"
    (cd "$1" && find . -xdev -maxdepth 2 -regextype posix-extended -type f,s ! -path ./lists -regex "[.]/($names)" -delete)
    rmdir "$1/lists" 2> /dev/null || true
}
