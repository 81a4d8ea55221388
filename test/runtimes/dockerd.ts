/** Runs Docker 28 and ufw on a test machine, configured as they would be after installing their packages. */

import { debianTesting } from '../../setup/debian-testing.ts'
import { runtimesDirectory } from '../../setup/runtimes.ts'
import { until } from '../e2e/lab.ts'
import { eventually, type IsolatedMachine } from './machine.ts'

/**
 * Starts `dockerd` with its default networking, and loads `images`, an archive from `saveImages`. `docker compose` runs
 * the pinned version, and `docker-compose` runs Debian's.
 */
export async function startDockerd(machine: IsolatedMachine, images?: string): Promise<void> {
  await machine.sh(`mkdir -p .docker/cli-plugins
    ln -sf '${runtimesDirectory}/bin/docker-compose' .docker/cli-plugins`)
  await installFromTesting(machine, 'dockerd')
  await machine.startDaemon('dockerd', `dockerd --cgroup-parent ${machine.controlGroup}`)
  await until('dockerd answers', () => machine.succeeds('docker version'), 120_000)
  await eventually(machine, 'docker version --format {{.Server.Version}}', /^(2[89]|[3-9]\d)\./)
  if (images) await machine.sh(`docker load --input '${images}'`)
}

/** Enables ufw, with its defaults the first time and with the machine's rules after a reboot. */
export async function enableUfw(machine: IsolatedMachine): Promise<void> {
  await installFromTesting(machine, 'ufw')
  const root = await debianTesting()
  await machine.sh(`[ -d /etc/ufw ] || (cd '${root}'; cp -a --parents etc/ufw etc/default/ufw /)
    ufw --force enable`)
}

/** Installs a command that runs a program of Debian's testing suite, with that suite's /usr. Other mounts stay shared. */
async function installFromTesting(machine: IsolatedMachine, program: string): Promise<void> {
  // Guides mount the CNI plugins into containers, so dockerd must see the machine's own.
  const inside = `mount --make-private /; cd /usr/lib/cni; mount --bind "$0/usr" /usr
    mount --no-canonicalize --bind . /usr/lib/cni; cd "$OLDPWD"; exec /usr/sbin/${program} "$@"`
  await machine.write(
    `/usr/local/bin/${program}`,
    `#!/bin/sh\nexec unshare --mount --propagation unchanged sh -ec '${inside}' '${await debianTesting()}' "$@"\n`,
    0o755,
  )
}
