/** Starts two hosts with an agent and a containerd each, and installs the network for CNI. */

import assert from 'node:assert/strict'
import { LabContainerd } from '../../../../simulations/lab/containerd.ts'
import type { LabHost } from '../../../../simulations/lab/host.ts'
import { requirePackages } from '../../../../simulations/lab/programs.ts'
import { startHosts, waitUntilReady, withLab } from '../../../e2e/lab.ts'

export async function withContainerdHosts(
  name: string,
  options: readonly string[],
  use: (hosts: readonly LabHost[], containerds: readonly LabContainerd[]) => Promise<void>,
): Promise<void> {
  requirePackages(['containerd', 'containernetworking-plugins', 'util-linux'])
  await withLab(name, async (lab) => {
    const hosts = await startHosts(lab, 2, options)
    const containerds = hosts.map((host) => new LabContainerd(host))
    try {
      await Promise.all(containerds.map((containerd) => containerd.start()))
      await waitUntilReady(hosts)
      for (const [index, host] of hosts.entries()) {
        const { binDir, confDir } = containerds[index] as LabContainerd
        const directoryFlags = ['--bin-dir', binDir, '--conf-dir', confDir]
        const { exitCode, stderr } = await host.cliInNamespace('cni', 'install', ...directoryFlags)
        assert.equal(exitCode, 0, stderr)
      }
      await use(hosts, containerds)
    } finally {
      for (const containerd of containerds) await containerd.remove()
    }
  })
}
