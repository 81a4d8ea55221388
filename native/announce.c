/* Announces a container's hardware address to its neighbours. */

#define _GNU_SOURCE
#include "announce.h"
#include <arpa/inet.h>
#include <fcntl.h>
#include <ifaddrs.h>
#include <net/if.h>
#include <net/if_arp.h>
#include <netinet/icmp6.h>
#include <netinet/if_ether.h>
#include <netpacket/packet.h>
#include <sched.h>
#include <stdbool.h>
#include <stdint.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

/* Five seconds in all. */
#define TRIES 100
#define PAUSE_US 50000
#define ANNOUNCEMENTS 4

/* Sends an ARP request for the interface's own address. Neighbours that know the address update its entry. */
static void announce_v4(int index, const unsigned char *hardware, const struct in_addr *own)
{
    struct ether_arp packet = {
        .ea_hdr = {htons(ARPHRD_ETHER), htons(ETH_P_IP), ETH_ALEN, sizeof *own, htons(ARPOP_REQUEST)},
    };
    struct sockaddr_ll everybody = {
        .sll_family = AF_PACKET, .sll_protocol = htons(ETH_P_ARP), .sll_ifindex = index, .sll_halen = ETH_ALEN};
    memcpy(packet.arp_sha, hardware, ETH_ALEN);
    memcpy(packet.arp_spa, own, sizeof *own);
    memcpy(packet.arp_tpa, own, sizeof *own);
    memset(everybody.sll_addr, 0xff, ETH_ALEN);
    int to = socket(AF_PACKET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    sendto(to, &packet, sizeof packet, 0, (struct sockaddr *)&everybody, sizeof everybody);
    close(to);
}

/* Sends an unsolicited neighbour advertisement (RFC 4861, 7.2.6). The kernel refuses it during duplicate detection. */
static void announce_v6(int index, const unsigned char *hardware, const struct in6_addr *own)
{
    struct {
        struct nd_neighbor_advert advert;
        struct nd_opt_hdr option;
        unsigned char hardware[ETH_ALEN];
    } packet = {
        .advert = {.nd_na_type = ND_NEIGHBOR_ADVERT, .nd_na_flags_reserved = ND_NA_FLAG_OVERRIDE, .nd_na_target = *own},
        .option = {.nd_opt_type = ND_OPT_TARGET_LINKADDR, .nd_opt_len = 1},
    };
    struct sockaddr_in6 from = {.sin6_family = AF_INET6, .sin6_addr = *own};
    struct sockaddr_in6 everybody = {.sin6_family = AF_INET6, .sin6_scope_id = (uint32_t)index};
    int hops = 255;
    memcpy(packet.hardware, hardware, ETH_ALEN);
    inet_pton(AF_INET6, "ff02::1", &everybody.sin6_addr);
    int to = socket(AF_INET6, SOCK_RAW | SOCK_CLOEXEC, IPPROTO_ICMPV6);
    setsockopt(to, IPPROTO_IPV6, IPV6_MULTICAST_HOPS, &hops, sizeof hops);
    if (bind(to, (struct sockaddr *)&from, sizeof from) == 0)
        sendto(to, &packet, sizeof packet, 0, (struct sockaddr *)&everybody, sizeof everybody);
    close(to);
}

/* Announces every address of the interface. Returns false if it has none yet, or no carrier. */
static bool announce(const char *ifname)
{
    struct ifaddrs *all = NULL;
    struct sockaddr_ll link = {0};
    bool done = false;
    if (getifaddrs(&all) < 0)
        return false;
    /* Links come before addresses. */
    for (struct ifaddrs *each = all; each; each = each->ifa_next) {
        if (!each->ifa_addr || strcmp(each->ifa_name, ifname) != 0 || !(each->ifa_flags & IFF_RUNNING))
            continue;
        const void *address = each->ifa_addr;
        int family = each->ifa_addr->sa_family;
        if (family == AF_PACKET)
            memcpy(&link, address, sizeof link);
        if (family == AF_INET)
            announce_v4(link.sll_ifindex, link.sll_addr, &((const struct sockaddr_in *)address)->sin_addr);
        if (family == AF_INET6)
            announce_v6(link.sll_ifindex, link.sll_addr, &((const struct sockaddr_in6 *)address)->sin6_addr);
        done = done || family == AF_INET || family == AF_INET6;
    }
    freeifaddrs(all);
    return done;
}

/* A container in the host's own network shares the host's addresses, which must not be announced. */
static bool is_own(int netns)
{
    struct stat there, here;
    return fstat(netns, &there) < 0 || stat("/proc/self/ns/net", &here) < 0 ||
           (there.st_dev == here.st_dev && there.st_ino == here.st_ino);
}

void announce_later(const char *path, const char *ifname)
{
    int netns = path && ifname ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    bool is_inside = netns >= 0 && !is_own(netns) && setns(netns, CLONE_NEWNET) == 0;
    /* An open file or working directory would keep the runtime from unmounting. */
    close(netns);
    if (!is_inside || chdir("/") < 0 || fork() != 0)
        return;
    /* The runtime waits until its pipes are closed. */
    int nowhere = open("/dev/null", O_RDWR);
    for (int fd = 0; fd <= STDERR_FILENO; fd++)
        dup2(nowhere, fd);
    setsid();
    for (int tries = 0, told = 0; tries < TRIES && told < ANNOUNCEMENTS; tries++) {
        told += announce(ifname);
        usleep(PAUSE_US);
    }
    _exit(0);
}
