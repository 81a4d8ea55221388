/** Runs dockerd on a test machine, configured as it would be after installing the Docker package. */

import { runtimesDirectory } from '../../setup/runtimes.ts'
import { until } from '../e2e/lab.ts'
import type { IsolatedMachine } from './machine.ts'

/**
 * Starts `dockerd` with its default networking, and loads `images`, an archive from `saveImages`. `docker compose` runs
 * the pinned version, and `docker-compose` runs Debian's.
 */
export async function startDockerd(machine: IsolatedMachine, images?: string): Promise<void> {
  await machine.sh(`mkdir -p .docker/cli-plugins
    ln -sf '${runtimesDirectory}/bin/docker-compose' .docker/cli-plugins`)
  await machine.startDaemon('dockerd', `dockerd --cgroup-parent ${machine.controlGroup}`)
  await until('dockerd answers', () => machine.succeeds('docker version'), 120_000)
  if (images) await machine.sh(`docker load --input '${images}'`)
}
