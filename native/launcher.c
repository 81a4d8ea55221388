/*
 * A copy of this program with a standard plugin's name starts that plugin, with the loader and libraries beside it. A
 * node may have neither a recent glibc nor a shell. See src/features/cni/standard-plugins.ts.
 */

#define _GNU_SOURCE
#include "launcher.h"
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

bool is_standard_plugin(const char *path)
{
    const char *name = basename(path);
    return !strcmp(name, "bridge") || !strcmp(name, "loopback") || !strcmp(name, "portmap") || !strcmp(name, "bandwidth");
}

int launch_standard_plugin(const char *path)
{
    const char *name = basename(path);
    char *folder, *loader, *plugin;
    /* The installer recognises its copies by this folder's name. */
    if (asprintf(&folder, "%.*sstarling-plugins", (int)(name - path), path) < 0 ||
        asprintf(&loader, "%s/ld.so", folder) < 0 || asprintf(&plugin, "%s/%s", folder, name) < 0)
        return 1;
    execl(loader, loader, "--library-path", folder, plugin, (char *)NULL);
    fprintf(stderr, "cannot start %s (%s): restart starling's agent, which installs it\n", plugin, strerror(errno));
    return 1;
}
