/* Serves podman as a plugin of netavark. */

#include <stdbool.h>

bool is_netavark_verb(const char *word);

/* Reads the call from stdin, prints the answer, and returns the exit code. `netns` may be empty. */
int serve_netavark(const char *verb, const char *netns);
