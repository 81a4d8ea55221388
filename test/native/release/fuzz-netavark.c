/* Fuzzes the reading of netavark's calls, and of the CNI plugins' results. */

#include "target.h"

/* Every plugin seems to exist, but none can start. */
#define access(...) 0
#define fdopen(...) NULL

#include "json.c"
#include "netavark.c"

static void fuzz(char *input, size_t size)
{
    json call = json_root(input);
    create(json_member(call, "network"));
    run_bridge("ADD", call);
    add_dns(call, call);
    if (count_ports(call) <= PUBLISHED_MAX)
        print_mapping(stdout, json_first(json_member(call, "port_mappings")));
    print_status(call, json_member(call, "dns"));
}
