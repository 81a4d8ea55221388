/** Runs Nomad on a test machine, with cloud detection and internet access turned off. */

import { once } from 'node:events'
import { globSync } from 'node:fs'
import { createServer } from 'node:net'
import { after } from 'node:test'
import { removeControlGroups } from '../../../../simulations/lab/leftovers.ts'
import { until } from '../../../../simulations/lab/poll.ts'
import { readCodeBlockFromGuide } from '../../../runtimes/guide.ts'
import { pauseImage } from '../../../runtimes/images.ts'
import type { IsolatedMachine } from '../../../runtimes/machine.ts'

/**
 * Configures the machine as a Nomad client, following docs/reference/nomad.md. The machine whose address equals `server`
 * also becomes the Nomad server.
 */
export async function configureNomad(machine: IsolatedMachine, server: string): Promise<void> {
  const { address } = machine.host
  const lab = `data_dir = "/var/lib/nomad"
disable_update_check = true
advertise {
  http = "${address}"
  rpc  = "${address}"
  serf = "${address}"
}
consul {
  auto_advertise   = false
  server_auto_join = false
  client_auto_join = false
}
server {
  enabled          = ${address === server}
  bootstrap_expect = 1
  # A busy machine must not count as lost.
  heartbeat_grace  = "5m"
}
client {
  enabled           = true
  servers           = ["${server}"]
  network_interface = "eth0"
  cpu_total_compute = 4000
  options = {
    "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean,consul,vault"
    "driver.allowlist"     = "docker"
  }
}
`
  await machine.write('/etc/nomad.d/lab.hcl', lab)
  // Take the `plugin` block from docs/reference/nomad.md and patch it to use local images, because the tests have no
  // registry. Adding a second `plugin` block would not work, because Nomad does not merge the two.
  const local = { 'config {': `config {\ninfra_image = "${pauseImage}"\ngc { image = false }` }
  await machine.write(
    '/etc/nomad.d/starling.hcl',
    readCodeBlockFromGuide('docs/reference/nomad.md', 'Prepare each client', 0, local),
  )
}

export const startNomad = (machine: IsolatedMachine): Promise<void> =>
  machine.startDaemon('nomad', 'nomad agent -config /etc/nomad.d')

/**
 * Takes a lock, so that only one test file runs Nomad at a time. Nomad creates machine-wide cgroups, which are removed
 * afterwards unless they existed before.
 */
export async function acquireNomadLock(): Promise<void> {
  // Use an abstract Unix socket as the lock. Only one process can listen on its name, and the kernel frees the name
  // when that process exits.
  const lock = createServer().unref()
  const tryAcquire = () => once(lock.listen('\0starling-nomad'), 'listening').catch(() => undefined)
  await until('no other test runs Nomad', tryAcquire, 600_000)
  for (const name of ['nomad', 'nomad.slice'])
    if (globSync(`/sys/fs/cgroup/{,*/}${name}`).length === 0) after(() => removeControlGroups(name))
}
