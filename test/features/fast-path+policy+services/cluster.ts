/** Three hosts with the fast path and one container each. The first two share a LAN, and the third is behind a router. */

import { writeFile } from 'node:fs/promises'
import type { LabHost } from '../../../simulations/lab/host.ts'
import { ip } from '../../../simulations/lab/iproute.ts'
import type { Lab } from '../../../simulations/lab/lab.ts'
import { keyFileOf, settingsFileOf, writeSettings } from '../../e2e/backups.ts'
import { dualStackPoolFlags, waitUntilAllHealthy } from '../../e2e/pair.ts'
import { setBridgeNetfilter } from '../services/containers.ts'
import { inJob, startContainer, type TalkingContainer } from './containers.ts'
import { addObserver } from './observer.ts'

export interface FastCluster extends Record<'first' | 'near' | 'far', TalkingContainer> {
  readonly lab: Lab
  readonly hosts: readonly LabHost[]
  /** The namespace of the switch, which is also the router. */
  readonly router: { readonly namespace: string }
}

export const isolatingFlags = ['--fast-path', '--isolate', 'projects']
export const metricsAddress = '127.0.0.1:7872'

export async function startCluster(lab: Lab, flags: readonly string[] = []): Promise<FastCluster> {
  const router = { namespace: `${lab.name}-switch` }
  for (const lan of [1, 2]) {
    await lab.addLan(lan)
    // A bridge borrows the MAC address of a port, so a host's new uplink would also interrupt the router.
    await ip(`-n ${router.namespace} link set br${lan} address 02:00:00:00:00:0${lan}`)
  }
  await setBridgeNetfilter(router, 0)
  const first = await addMember(lab, 1)
  const near = await addMember(lab, 1)
  const far = await addMember(lab, 2)
  const hosts = [first, near, far]
  for (const host of hosts) {
    await addObserver(host)
    await startAgent(host, ['--fast-path', ...flags])
  }
  await waitUntilAllHealthy(lab)
  return {
    lab,
    hosts,
    router,
    first: await startContainer(first, inJob('shop')),
    near: await startContainer(near, inJob('shop')),
    far: await startContainer(far, inJob('shop')),
  }
}

async function addMember(lab: Lab, lan: number): Promise<LabHost> {
  const host = await lab.addHost()
  await lab.moveToLan(host, lan)
  await writeSettings(host, host)
  await writeFile(settingsFileOf(host), `seed: 10.1.0.71\nclusterKeyFile: ${keyFileOf(host)}\n`)
  return host
}

export const startAgent = (host: LabHost, flags: readonly string[]): Promise<void> =>
  host.startAgent([
    ...['--config', settingsFileOf(host), ...dualStackPoolFlags],
    ...['--masquerade', '--metrics-listen', metricsAddress, ...flags],
  ])

export async function restartAgents(
  hosts: readonly LabHost[],
  flags: readonly string[],
): Promise<void> {
  for (const host of hosts) {
    await host.stopAgent()
    await startAgent(host, flags)
  }
}
