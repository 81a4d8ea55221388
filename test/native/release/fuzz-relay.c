/* Fuzzes the managed plugin's reading of HTTP requests, while no agent runs. */

#include "target.h"

#include "starling-relay.c"

static void fuzz(char *input, size_t size)
{
    time_t for_ever = INT64_MAX;
    failing_until = &for_ever;
    agent_socket = spool_file = "/dev/null";
    int connection = socket_with(SOCK_STREAM, input, size);
    serve(connection);
    close(connection);
}
