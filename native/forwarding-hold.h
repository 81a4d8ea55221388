/* Keeps dockerd from making the host an IPv6 router for the sake of our network. */

#pragma once
#include <stdbool.h>
#include <sys/types.h>

/*
 * `directory` is the host's /proc/sys/net. Returns the process that ends the hold, or 0 if the host forwards already.
 * SIGTERM makes that process end the hold at once.
 */
pid_t hold_ipv6_forwarding(const char *directory, const char *bridge, bool (*is_agent_running)(void));
