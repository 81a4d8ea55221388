/*
 * Keeps dockerd from making the host an IPv6 router for the sake of our network.
 *
 * dockerd switches IPv6 forwarding on when it restores that network, before the agent runs. The host would route for
 * anybody, and would lose the default route that it has from router advertisements.
 *
 * So a routing rule blocks forwarding while it is off anyway. The rule goes as soon as somebody switches forwarding on.
 * If that was only for our network, forwarding is first switched off again, and left to the agent.
 */

#define _GNU_SOURCE
#include "forwarding-hold.h"

#include <errno.h>
#include <fcntl.h>
#include <glob.h>
#include <linux/fib_rules.h>
#include <linux/rtnetlink.h>
#include <net/if.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#define POLL_MICROSECONDS 20000
#define POLLS_PER_MINUTE 3000
#define FORWARDING "ipv6/conf/all/forwarding"
/* The marker of src/adapters/firewall/forward-policy/forwarding-change.ts, and its value for "starling has switched IPv6 forwarding on". */
#define MARKER "ipv4/conf/lo/tag"
#define SWITCHED_ON 8301

static volatile sig_atomic_t is_stopping;

/* Returns -1 if the sysctl cannot be read. */
static int read_sysctl(const char *path) {
    char text[16] = "";
    int file = open(path, O_RDONLY);
    ssize_t length = read(file, text, sizeof text - 1);
    close(file);
    return length > 0 ? atoi(text) : -1;
}

/* Returns true if the sysctl had the value `former`. */
static bool replace_sysctl(const char *path, int former, int value) {
    if (read_sysctl(path) != former) return false;
    int file = open(path, O_WRONLY);
    if (dprintf(file, "%d", value) < 0) perror(path);
    close(file);
    return true;
}

/*
 * Adds or deletes `ip -6 rule priority 1 not iif lo protocol 83 blackhole`, and returns the kernel's error number. An
 * agent that starts deletes it too, in src/features/image/forwarding-hold.ts.
 */
static int change_rule(uint16_t type) {
    uint16_t flags = NLM_F_REQUEST | NLM_F_ACK | (type == RTM_NEWRULE ? NLM_F_CREATE | NLM_F_EXCL : 0);
    struct {
        struct nlmsghdr header;
        struct fib_rule_hdr rule;
        struct rtattr priority_header;
        uint32_t priority;
        struct rtattr interface_header;
        char interface[4];
        struct rtattr protocol_header;
        uint8_t protocol[4];
    } message = {
        {.nlmsg_len = sizeof message, .nlmsg_type = type, .nlmsg_flags = flags},
        {.family = AF_INET6, .action = FR_ACT_BLACKHOLE, .flags = FIB_RULE_INVERT},
        {RTA_LENGTH(4), FRA_PRIORITY}, 1,
        {RTA_LENGTH(sizeof "lo"), FRA_IIFNAME}, "lo",
        {RTA_LENGTH(1), FRA_PROTOCOL}, {83},
    };
    struct {
        struct nlmsghdr header;
        struct nlmsgerr result;
    } answer;
    int netlink = socket(AF_NETLINK, SOCK_RAW, NETLINK_ROUTE);
    bool is_answered = send(netlink, &message, sizeof message, 0) > 0 && recv(netlink, &answer, sizeof answer, 0) > 0;
    int error = is_answered ? -answer.result.error : errno;
    close(netlink);
    return error;
}

static unsigned highest_link_index(void) {
    unsigned highest = 0;
    struct if_nameindex *links = if_nameindex();
    for (struct if_nameindex *link = links; link && link->if_index; link++)
        if (link->if_index > highest) highest = link->if_index;
    if (links) if_freenameindex(links);
    return highest;
}

/* True if a newer link than `index`, such as another network of Docker or a VPN, has a global IPv6 address. */
static bool has_new_ipv6_link(unsigned index, const char *bridge) {
    FILE *addresses = fopen("/proc/net/if_inet6", "r");
    if (!addresses) return false;
    bool is_found = false;
    char name[IF_NAMESIZE];
    for (unsigned link, scope; fscanf(addresses, "%*s %x %*x %x %*x %15s", &link, &scope, name) == 3;)
        is_found |= link > index && scope == 0 && strcmp(name, bridge) != 0;
    fclose(addresses);
    return is_found;
}

/* Waits until forwarding is on. Returns true if dockerd seems to have switched it on for our network. */
static bool wait_for_forwarding(const char *bridge, unsigned old_index) {
    int polls = 0;
    while (read_sysctl(FORWARDING) == 0 && !is_stopping) {
        if (polls < POLLS_PER_MINUTE) polls++;
        usleep(polls < POLLS_PER_MINUTE ? POLL_MICROSECONDS : 25 * POLL_MICROSECONDS);
    }
    /* A bridge that has outlasted a restart of dockerd may have lost its network, so it counts only at first. */
    return if_nametoindex(bridge) > (polls < POLLS_PER_MINUTE ? 0 : old_index);
}

/* The links up to `old_index` were there while forwarding was off, so they do not need it. */
static void switch_off_unless_needed(const char *bridge, unsigned old_index) {
    /* In this order, a program that adds its link meanwhile finds forwarding off, and switches it on itself. */
    if (replace_sysctl(FORWARDING, 1, 0) && has_new_ipv6_link(old_index, bridge)) replace_sysctl(FORWARDING, 0, 1);
}

/* Returns the sysctls, with an empty path for each that stays as it is. */
static glob_t keep_accepting_advertisements(void) {
    glob_t sysctls = {0};
    glob("ipv6/conf/*/accept_ra", 0, NULL, &sysctls);
    for (size_t at = 0; at < sysctls.gl_pathc; at++) {
        char *path = sysctls.gl_pathv[at];
        /* Interfaces that appear later should behave as they would with Docker alone. */
        if (strstr(path, "/default/") || !replace_sysctl(path, 1, 2)) *path = '\0';
    }
    return sysctls;
}

static void request_stop(int signal_number) {
    (void)signal_number;
    is_stopping = true;
}

pid_t hold_ipv6_forwarding(const char *directory, const char *bridge, bool (*is_agent_running)(void)) {
    if (chdir(directory) != 0 || read_sysctl(FORWARDING) != 0) {
        /* A managed plugin that was killed may have left the rule. */
        change_rule(RTM_DELRULE);
        return 0;
    }
    signal(SIGTERM, request_stop);
    unsigned old_index = highest_link_index();
    change_rule(RTM_NEWRULE);
    glob_t raised = keep_accepting_advertisements();
    /* Without the marker, the agent would take a host whose other networks keep forwarding on for a router. */
    replace_sysctl(MARKER, 0, SWITCHED_ON);
    pid_t child = fork();
    if (child < 0) change_rule(RTM_DELRULE);
    if (child != 0) return child < 0 ? 0 : child;

    bool is_for_our_network = wait_for_forwarding(bridge, old_index);
    bool has_agent_taken_over = change_rule(RTM_NEWRULE) == 0;
    if (is_for_our_network && !has_agent_taken_over) switch_off_unless_needed(bridge, old_index);
    change_rule(RTM_DELRULE);
    for (int polls = 0; polls < POLLS_PER_MINUTE && !has_agent_taken_over && !is_stopping; polls++) {
        usleep(POLL_MICROSECONDS);
        has_agent_taken_over = is_agent_running();
    }
    /* An agent that has limited forwarding has also changed the marker. */
    if (!has_agent_taken_over && replace_sysctl(MARKER, SWITCHED_ON, 0))
        for (size_t at = 0; at < raised.gl_pathc; at++) replace_sysctl(raised.gl_pathv[at], 2, 1);
    _exit(0);
}
