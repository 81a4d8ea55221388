/* Fuzzes the monitor's reading of netlink messages, about routes and about nftables. */

#include "target.h"

#include "starling-monitor.c"

static void fuzz(char *input, size_t size)
{
    config.own_port = config.protocol = 83;
    config.wide = 2;
    config.exact = 1;
    prefixes[0] = (struct prefix){.family = AF_INET, .length = 12, .address = {172, 16}};
    prefixes[1] = (struct prefix){.family = AF_INET6, .length = 128, .address = {0xfd}};
    prefixes[2] = (struct prefix){.family = AF_INET};
    for (int mode = 0; mode < 2; mode++) {
        is_nftables = mode;
        netlink = socket_with(SOCK_DGRAM, input, size);
        drain();
        close(netlink);
    }
}
