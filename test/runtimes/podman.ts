/** Configures podman to run on a test machine, where there is no systemd. */

import { runtimesDirectory } from '../../setup/runtimes.ts'
import type { IsolatedMachine } from './machine.ts'

/** Writes podman's configuration, and loads `images`, an archive from `saveImages`. */
export async function configurePodman(machine: IsolatedMachine, images?: string): Promise<void> {
  const files = {
    'containers.conf': `[containers]
default_ulimits = ["nofile=1024:1024", "nproc=1024:1024"]
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
# All machines share /dev/shm, where the locks are by default.
lock_type = "file"
runtime = "runc"
helper_binaries_dir = ["${runtimesDirectory}/lib/podman", "${runtimesDirectory}/bin"]
`,
    'policy.json': '{"default": [{"type": "insecureAcceptAnything"}]}',
  }
  for (const [name, text] of Object.entries(files))
    await machine.write(`/etc/containers/${name}`, text)
  // Containers must run in the test machine's cgroup, so that removing the machine also removes them. Podman's
  // configuration has no setting for the parent cgroup, so a wrapper script adds --cgroup-parent.
  const wrapper = `#!/bin/sh
case $1 in run | create) verb=$1; shift; set -- $verb --cgroup-parent ${machine.controlGroup} "$@" ;; esac
export CONTAINERS_CONF=/etc/containers/containers.conf PODMAN_IGNORE_CGROUPSV1_WARNING=1
exec '${runtimesDirectory}/bin/podman' "$@"
`
  await machine.write('/usr/local/bin/podman', wrapper, 0o755)
  if (images) await machine.sh(`podman load --input '${images}'`)
}
