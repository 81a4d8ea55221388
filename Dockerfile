# Builds the image of starling, with BuildKit or the classic builder of Docker 20.10:
#   docker build -t starling .
# BASE is any Debian image with Node 24 or later and npm.
ARG BASE=node:24-bookworm-slim

FROM ${BASE} AS build
# If set, the build context already contains dist, package.json and node_modules, and the build needs no registry
# (docs/reference/container.md).
ARG PREPARED=
WORKDIR /opt/starling
# Compiles native/. The final image contains no compiler.
RUN [ -n "$PREPARED" ] || command -v cc > /dev/null || { apt-get update -qq \
    && apt-get install -qq --yes --no-install-recommends gcc libc6-dev && rm -rf /var/lib/apt/lists/*; }
COPY package.json package-lock.json ./
# The pattern may match nothing, because a prepared context does not need these files.
COPY LICENSE setu[p]/node/* setup/node/
RUN [ -n "$PREPARED" ] || npm ci --no-audit --no-fund
COPY . .
# Keeps only the packages that are not in the bundle.
RUN [ -n "$PREPARED" ] || { npm run build && npm run --silent manifest > /tmp/package.json \
    && mv /tmp/package.json . && npm prune --omit=dev --no-audit --no-fund; }

# The firewall needs nft and iptables, and `starling down` needs ip. Some hosts lack the standard CNI plugins, and some
# kernels lack WireGuard. This nft crashes on a host that has sets of a newer one, so /newer gets that of Debian 13
# (src/adapters/firewall/nft.ts).
RUN [ -n "$PREPARED" ] || { apt-get update -qq \
    && apt-get install -y -qq --no-install-recommends nftables iptables iproute2 wireguard-go \
        containernetworking-plugins mmdebstrap \
    && mmdebstrap --quiet --variant=extract --mode=chrootless --include=nftables trixie /newer; }

# Each of these folders gets its programs with their own loader and libraries. A prepared base may lack both.
RUN set -eu; \
    detach() { \
        root=$1 folder=/image$2; shift 2; mkdir -p "$folder"; \
        for loader in $root/lib/*-linux-gnu/ld-linux* $root/usr/lib/*-linux-gnu/ld-linux*; do [ ! -e "$loader" ] || break; done; \
        cp -L "$loader" "$folder/ld.so"; \
        for program; do \
            cp -L "$program" $("$loader" --library-path "${loader%/*}" --list "$program" | grep -oP '=> \K/(?!.*ld-linux)\S+') "$folder"; \
        done; \
    }; \
    [ ! -d /usr/lib/cni ] || detach '' /opt/starling/cni-plugins \
        /usr/lib/cni/bridge /usr/lib/cni/loopback /usr/lib/cni/portmap /usr/lib/cni/bandwidth; \
    [ -d /newer ] || exit 0; \
    detach /newer /opt/nft-newer /newer/usr/sbin/nft; \
    mkdir -p /image/usr/sbin; \
    printf '%s\n' '#!/bin/sh' 'folder=/opt/nft-newer' \
        'XTABLES_LIBDIR=$folder exec $folder/ld.so --library-path $folder $folder/nft "$@"' > /image/usr/sbin/nft-newer; \
    chmod +x /image/usr/sbin/nft-newer

# Copies everything that runs: node, a shell, the network's programs if the base has them, their libraries, and starling.
# chroot lets `starling up` load a module with the host's modprobe.
# With cat and /deploy, somebody who has only the image gets the files that start it.
RUN set -eu; \
    find node_modules \( -name '*.ts' -o -name '*.map' -o -name '*.md' \) -delete; \
    find node_modules -path '*/prebuilds/*' -type d ! -name "linux-$(node -p process.arch)" -exec rm -rf {} +; \
    rm -rf node_modules/.bin; \
    find node_modules -type d -empty -delete; \
    mkdir -p /image/etc /image/tmp /image/usr/local/bin /image/run/starling /image/var/lib/starling /image/host; \
    ln -s ../run /image/var/run; \
    ln -s ../run /image/host/run; \
    programs="$(command -v node) $(command -v chroot) /bin/sh /bin/cat /usr/bin/env"; \
    for name in ip wireguard-go nft iptables-nft ip6tables-nft iptables-legacy ip6tables-legacy; do \
        for each in "$name" "$name-save" "$name-restore"; do \
            if path=$(command -v "$each"); then programs="$programs $path"; fi; \
        done; \
    done; \
    extensions=$(find /usr/lib -path '*/xtables/*.so'); \
    libraries=$(ldd $programs $(find node_modules -name '*.node') | grep -oE '/[^ :]+\.so[^ :]*' | sort -u); \
    cp -L --parents $programs $libraries $extensions /image; \
    cp -R --parents /opt/starling/package.json /opt/starling/LICENSE /opt/starling/dist /opt/starling/node_modules /image; \
    [ ! -d deploy ] || cp -R deploy /image; \
    : > /image/opt/starling/is-image; \
    ln -s /opt/starling/dist/starling.js /image/usr/local/bin/starling; \
    ln -s "/opt/starling/dist/native/linux-$(node -p process.arch)/starling-holder" /image/usr/local/bin; \
    echo 'root:x:0:0:root:/:/bin/sh' > /image/etc/passwd; \
    echo 'root:x:0:' > /image/etc/group; \
    echo 'hosts: files dns' > /image/etc/nsswitch.conf; \
    chroot /image starling help route-alien | grep -q '^Check'; \
    chroot /image node -e 'require("/opt/starling/node_modules/netlink")'

# The root will be read-only, so this creates the compiled code that a first start would store. Without /proc, the agent
# ends by itself.
RUN chroot /image starling status 2> /dev/null; \
    chroot /image starling agent --admit-anyone 2> /dev/null; \
    test -d /image/opt/starling/dist/cache

FROM scratch
COPY --from=build /image /
VOLUME /var/lib/starling
EXPOSE 7871 5353/udp
# Each check starts a process that needs about 0.3 s of CPU, so it runs only once a minute.
HEALTHCHECK --interval=60s --timeout=15s --start-period=60s --retries=3 \
    CMD ["starling", "status", "--wait", "--timeout", "5"]
ENTRYPOINT ["starling"]
CMD ["agent"]
