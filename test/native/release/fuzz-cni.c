/* Fuzzes the CNI plugin, which takes the input as its configuration, as CNI_NETNS, and as the agent's answer. */

#include "target.h"

#define socket(...) socket_with(SOCK_STREAM, config.at, config.length)
#define connect(...) 0

#include "json.c"
#include "starling-ipam.c"

static void fuzz(char *input, size_t size)
{
    config = (struct bytes){.at = input, .length = size};
    assert(strlen(config_version()) == strlen("1.0.0"));
    start_of(input);
    ask(&config, true);
}
