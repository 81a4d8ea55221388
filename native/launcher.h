/* Starts a standard CNI plugin that starling has added to a node. */

#include <stdbool.h>

/* `path` is the name under which this program was called. */
bool is_standard_plugin(const char *path);

/* Returns an exit code only if the plugin cannot be started. */
int launch_standard_plugin(const char *path);
