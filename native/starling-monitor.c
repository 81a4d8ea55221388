/*
 * Copies this host's notifications about `routes` or `nftables` to standard output, where the agent reads them.
 *
 * It only counts routes that the agent does not need. Between the kernel's messages it adds its own, which are netlink
 * messages with only a header:
 *   NLMSG_DONE      a config applies to all later messages; the port is the size of the receive buffer
 *   NLMSG_NOOP      as many foreign routes as its sequence number says came or went
 *   NLMSG_OVERRUN   the receive buffer overran, and messages before this one are lost
 *   RTM_NEWROUTE    from the agent's port: its own writes up to this sequence number were seen
 *
 * Each config on standard input replaces the previous config. The end of that input ends this program.
 * For nftables a config is the size of the receive buffer, and of a run of similar messages only the first is copied.
 * src/adapters/netlink/monitor-child.ts does the same jobs where this program cannot run.
 */

#define _GNU_SOURCE
#include <errno.h>
#include <linux/netfilter/nf_tables.h>
#include <linux/netfilter/nfnetlink.h>
#include <linux/rtnetlink.h>
#include <poll.h>
#include <signal.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#define RECEIVE_BYTES (4 << 20)
/* Only messages about links may be longer, and their beginning is enough. */
#define MESSAGE_BYTES 8192
#define PREFIXES_MAX 8192
#define OWN_UNSENT_MAX 64
#define FOREIGN_UNSENT_MS 25

struct prefix {
    uint8_t family, length, unused[2], address[16];
};

/* monitor-config.ts writes this. */
static struct {
    uint32_t own_port, reads_routes, protocol, table;
    /* The first `wide` prefixes include everything inside them. The next `exact` ones must match exactly. */
    uint32_t wide, exact;
} config;
static struct prefix prefixes[PREFIXES_MAX];

static int netlink;
static bool is_nftables, reads_routes;
static _Alignas(struct nlmsghdr) char output[64 * 1024];
static size_t waiting;
static struct nlmsghdr own;
static unsigned own_unsent, foreign;
static int64_t foreign_since;

static void check(bool holds, const char *what) {
    if (holds) return;
    perror(what);
    exit(1);
}

static int64_t now_ms(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000ll + now.tv_nsec / 1000000;
}

/* Blocks while the agent is busy. The receive buffer then fills, and an overflow is reported. */
static void flush(void) {
    for (size_t done = 0; done < waiting;) {
        ssize_t written = write(STDOUT_FILENO, output + done, waiting - done);
        check(written > 0 || errno == EINTR, "cannot write to the agent");
        if (written > 0) done += written;
    }
    waiting = 0;
}

static void put(const struct nlmsghdr *message, size_t length) {
    if (waiting + NLMSG_ALIGN(length) > sizeof output) flush();
    struct nlmsghdr *copy = memcpy(output + waiting, message, length);
    copy->nlmsg_len = length;
    waiting += NLMSG_ALIGN(length);
}

static void send_header(uint16_t type, uint32_t seq, uint32_t port) {
    put(&(struct nlmsghdr){.nlmsg_type = type, .nlmsg_seq = seq, .nlmsg_pid = port}, NLMSG_HDRLEN);
}

static void send_own(void) {
    if (own_unsent > 0) put(&own, NLMSG_HDRLEN);
    own_unsent = 0;
}

static bool is_inside(const struct prefix *outer, const struct prefix *inner) {
    int bytes = outer->length / 8, rest = outer->length % 8;
    if (outer->family != inner->family || outer->length > inner->length) return false;
    if (memcmp(outer->address, inner->address, bytes) != 0) return false;
    return rest == 0 || (outer->address[bytes] ^ inner->address[bytes]) >> (8 - rest) == 0;
}

static int compare(const void *one, const void *other) {
    return memcmp(one, other, sizeof(struct prefix));
}

/* Returns whether the agent needs this route, and otherwise counts it. notification-filter.ts has the same rules. */
static bool concerns(const struct nlmsghdr *message, size_t length) {
    int left = (int)length - (int)NLMSG_SPACE(sizeof(struct rtmsg));
    if (left < 0) return false;
    const struct rtmsg *route = NLMSG_DATA(message);
    struct prefix prefix = {.family = route->rtm_family, .length = route->rtm_dst_len};
    if (prefix.family != AF_INET && prefix.family != AF_INET6) return false;
    if (route->rtm_type == RTN_UNSPEC || (route->rtm_type >= RTN_LOCAL && route->rtm_type <= RTN_MULTICAST)) return false;
    if (route->rtm_tos != 0 || route->rtm_src_len != 0 || (route->rtm_flags & RTM_F_CLONED) != 0) return false;
    uint32_t table = route->rtm_table;
    for (const struct rtattr *each = RTM_RTA(route); RTA_OK(each, left); each = RTA_NEXT(each, left)) {
        if (each->rta_type == RTA_TABLE && RTA_PAYLOAD(each) == sizeof table)
            memcpy(&table, RTA_DATA(each), sizeof table);
        if (each->rta_type == RTA_DST && RTA_PAYLOAD(each) <= sizeof prefix.address)
            memcpy(prefix.address, RTA_DATA(each), RTA_PAYLOAD(each));
    }
    if (route->rtm_protocol == config.protocol && table == config.table) return true;
    for (unsigned i = 0; i < config.wide; i++)
        if (is_inside(&prefixes[i], &prefix)) return true;
    if (bsearch(&prefix, prefixes + config.wide, config.exact, sizeof prefix, compare)) return true;
    /* Link-local routes are not even counted, because every container's link adds one. */
    bool is_link_local = prefix.family == AF_INET6 && prefix.address[0] == 0xfe && (prefix.address[1] & 0xc0) == 0x80;
    if (!is_link_local && foreign++ == 0) foreign_since = now_ms();
    return false;
}

static void take(const struct nlmsghdr *message, size_t length, bool is_lost) {
    bool is_route = message->nlmsg_type == RTM_NEWROUTE || message->nlmsg_type == RTM_DELROUTE;
    if (is_route && message->nlmsg_pid == config.own_port) {
        own = *message;
        if (++own_unsent >= OWN_UNSENT_MAX) send_own();
    } else if (!is_lost && (!is_route || concerns(message, length))) {
        send_own();
        put(message, length);
    }
}

/* The head of the last message about nftables: its family, and the attributes that name a table and an object. */
static struct {
    uint16_t type;
    size_t length;
    char head[sizeof(struct nfgenmsg) + 2 * (NLA_HDRLEN + NFT_NAME_MAXLEN)];
} last;

static void take_nftables(const struct nlmsghdr *message, size_t length) {
    const char *head = NLMSG_DATA(message);
    size_t head_length = sizeof(struct nfgenmsg);
    for (int i = 0; i < 2 && NLMSG_LENGTH(head_length + NLA_HDRLEN) <= length; i++)
        head_length += NLA_ALIGN(((const struct nlattr *)(head + head_length))->nla_len);
    if (head_length > sizeof last.head || NLMSG_LENGTH(head_length) > length) head_length = 0;
    bool is_similar = message->nlmsg_type == last.type && head_length == last.length && head_length > 0;
    if (is_similar && memcmp(head, last.head, head_length) == 0) return;
    last.type = message->nlmsg_type;
    last.length = head_length;
    memcpy(last.head, head, head_length);
    put(message, length);
}

/* Reads until the buffer is empty. After an overrun, the kernel adds messages only from then on. */
static void drain(void) {
    static _Alignas(struct nlmsghdr) char input[MESSAGE_BYTES];
    bool is_lost = false;
    for (;;) {
        ssize_t got = recv(netlink, input, sizeof input, MSG_DONTWAIT);
        if (got < 0 && errno == EAGAIN) break;
        check(got >= 0 || errno == ENOBUFS || errno == EINTR, "cannot read notifications");
        if (got < 0 && errno == ENOBUFS) is_lost = true;
        for (ssize_t at = 0; at + NLMSG_HDRLEN <= got;) {
            const struct nlmsghdr *message = (void *)(input + at);
            size_t rest = got - at, length = message->nlmsg_len < rest ? message->nlmsg_len : rest;
            if (length < NLMSG_HDRLEN) break;
            if (!is_nftables) take(message, length, is_lost);
            else if (!is_lost) take_nftables(message, length);
            at += NLMSG_ALIGN(length);
        }
    }
    if (!is_lost) return;
    send_header(NLMSG_OVERRUN, 0, 0);
    last.type = NLMSG_OVERRUN;
}

static void join(int group, bool is_wanted) {
    int option = is_wanted ? NETLINK_ADD_MEMBERSHIP : NETLINK_DROP_MEMBERSHIP;
    check(setsockopt(netlink, SOL_NETLINK, option, &group, sizeof group) == 0, "cannot join a group");
}

static void read_whole(void *to, size_t length) {
    for (size_t done = 0; done < length;) {
        ssize_t got = read(STDIN_FILENO, (char *)to + done, length - done);
        if (got == 0) exit(0);
        check(got > 0 || errno == EINTR, "cannot read a config");
        if (got > 0) done += got;
    }
}

static void read_routes_config(void) {
    read_whole(&config, sizeof config);
    errno = EMSGSIZE;
    check(config.wide <= PREFIXES_MAX && config.exact <= PREFIXES_MAX - config.wide, "too many prefixes");
    read_whole(prefixes, (config.wide + config.exact) * sizeof(struct prefix));
    qsort(prefixes + config.wide, config.exact, sizeof(struct prefix), compare);
    if (reads_routes != (config.reads_routes != 0)) {
        reads_routes = !reads_routes;
        join(RTNLGRP_IPV4_ROUTE, reads_routes);
        join(RTNLGRP_IPV6_ROUTE, reads_routes);
    }
}

static void size_buffer(int wanted) {
    /* Exceeds net.core.rmem_max if that is allowed. */
    if (setsockopt(netlink, SOL_SOCKET, SO_RCVBUFFORCE, &wanted, sizeof wanted) != 0)
        setsockopt(netlink, SOL_SOCKET, SO_RCVBUF, &wanted, sizeof wanted);
}

static void obey(void) {
    if (is_nftables) {
        int wanted;
        read_whole(&wanted, sizeof wanted);
        size_buffer(wanted);
    } else {
        read_routes_config();
    }
    int granted;
    check(getsockopt(netlink, SOL_SOCKET, SO_RCVBUF, &granted, &(socklen_t){sizeof granted}) == 0, "no receive buffer");
    send_header(NLMSG_DONE, 0, granted);
}

int main(int count, char **words) {
    static const int groups[] = {RTNLGRP_LINK,        RTNLGRP_IPV4_IFADDR,  RTNLGRP_IPV6_IFADDR,  RTNLGRP_IPV4_RULE,
                                 RTNLGRP_IPV6_RULE,   RTNLGRP_IPV4_NETCONF, RTNLGRP_IPV6_NETCONF, RTNLGRP_NEXTHOP};
    /* Ctrl-C in a terminal reaches the whole group, but this program must run as long as the agent does. */
    for (int i = 0; i < 3; i++) signal((int[]){SIGINT, SIGTERM, SIGHUP}[i], SIG_IGN);
    is_nftables = count > 1 && strcmp(words[1], "nftables") == 0;
    netlink = socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, is_nftables ? NETLINK_NETFILTER : NETLINK_ROUTE);
    check(netlink >= 0, "cannot open a netlink socket");
    /* An unbound socket receives nothing. */
    const struct sockaddr_nl any = {.nl_family = AF_NETLINK};
    check(bind(netlink, (const struct sockaddr *)&any, sizeof any) == 0, "cannot bind a netlink socket");
    size_buffer(RECEIVE_BYTES);
    if (is_nftables) join(NFNLGRP_NFTABLES, true);
    else for (size_t i = 0; i < sizeof groups / sizeof *groups; i++) join(groups[i], true);

    for (;;) {
        struct pollfd sources[] = {{.fd = STDIN_FILENO, .events = POLLIN}, {.fd = netlink, .events = POLLIN}};
        int64_t left = foreign_since + FOREIGN_UNSENT_MS - now_ms();
        poll(sources, 2, foreign == 0 ? -1 : left > 0 ? (int)left : 0);
        drain();
        /* Everything that arrived earlier comes first. */
        if (sources[0].revents != 0) obey();
        if (foreign > 0 && now_ms() - foreign_since >= FOREIGN_UNSENT_MS) {
            send_header(NLMSG_NOOP, foreign, 0);
            foreign = 0;
        }
        flush();
    }
}
