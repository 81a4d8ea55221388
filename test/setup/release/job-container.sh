#!/bin/sh
# Runs a command with the cgroups of a privileged Docker container on cgroup v2. Only for an emulated machine.
set -e
mount -t cgroup2 cgroup2 /sys/fs/cgroup
sed 's/[a-z_]\+/+&/g' /sys/fs/cgroup/cgroup.controllers > /sys/fs/cgroup/cgroup.subtree_control
mkdir /sys/fs/cgroup/job
echo $$ > /sys/fs/cgroup/job/cgroup.procs
# Runtimes cannot put their overlays on the overlay that is this machine's root.
mkdir /run/tmp
export TMPDIR=/run/tmp
exec unshare --cgroup --mount sh -ec 'umount /sys/fs/cgroup; mount -t cgroup2 cgroup2 /sys/fs/cgroup; exec "$@"' sh "$@"
