/** Breaks the path between two hosts of a large cluster that exchange packets, and whose agents are not connected. */

import type { Container } from '../simulations/lab/container.ts'
import { runInNamespace } from '../simulations/lab/iproute.ts'
import { monotonicNow } from '../simulations/lab/observer.ts'
import { until } from '../simulations/lab/poll.ts'
import { type Benchmark, type BenchmarkOptions, type Figure, figure } from './benchmark.ts'
import { type Cluster, noObserver, withCluster } from './cluster.ts'
import { CrowdNodes } from './crowd-nodes.ts'
import { enlist, startPlayers, wellOff } from './crowd-players.ts'

interface Fault {
  readonly what: string
  /** The frames between the two hosts that the switch drops. */
  readonly match: string
  /** The event that ends the measurement. */
  readonly code: string
}

const faults: readonly Fault[] = [
  {
    what: 'direct packets dropped, until they take the tunnel',
    match: 'ip saddr 172.16.0.0/12',
    code: 'path-changed',
  },
  {
    what: 'large packets dropped, until the route has their MTU',
    match: 'ip length > 1400',
    code: 'path-changed',
  },
  {
    what: 'all packets dropped, until that is reported',
    match: 'ether type ip',
    code: 'path-silent',
  },
]

export const brokenPath: Benchmark = async (options) => {
  const figures: Figure[] = []
  for (const fault of options.quick ? faults.slice(0, 1) : faults) {
    options.print(fault.what)
    const takenMs = await withCluster(3, (cluster) => measure(cluster, fault, options))
    if (takenMs === undefined) return { figures: [], notes: [noObserver] }
    figures.push(figure(fault.what, 'ms', [takenMs], { goal: { medianMax: 30_000 } }))
  }
  return { figures, notes: ['each fault begins just after a test of the path has passed'] }
}

async function measure(
  { hosts }: Cluster,
  { match, code }: Fault,
  { quick, program }: BenchmarkOptions,
): Promise<number> {
  const nodes = new CrowdNodes({ size: quick ? 256 : 1_024, real: 2 })
  await using _ = await startPlayers(hosts, nodes, 1)
  const containers: Container[] = []
  const macs: string[] = []
  for (const [at, host] of hosts.slice(0, 2).entries()) {
    await host.startAgent(await enlist(host, nodes, at), program)
    await host.waitForNote('claim-confirmed')
    await wellOff(host)
    const { gateway = '' } = (await host.callApi('Status')).claims[0] ?? {}
    containers.push(await host.addContainer(gateway.replace(/1$/, '9/24'), gateway))
    macs.push(JSON.parse(await host.ip('-j link show eth0'))[0].address)
  }
  const [near, far] = hosts
  const [from, to] = containers
  if (!near || !far || !from || !to) throw new Error('the cluster has three hosts')
  const stop = await from.startPinging(to, 200)
  const isTested = async () => {
    const other = (await near.callApi('Peers')).peers.find(({ name }) => name === far.name)
    return other?.paths[0]?.state === 'works' && !other.connected
  }
  await until('the path is tested without a connection', isTested, 60_000, { pauseMs: 500 })
  const between = `ether saddr { ${macs} } ether daddr { ${macs} }`
  const chain = `chain forward { type filter hook forward priority 0; ${between} ${match} drop; }`
  await runInNamespace(near.switch, 'nft', `table bridge fault { ${chain}; }`)
  const startedAt = monotonicNow()
  await near.waitForNote(code, { timeoutMs: 60_000 })
  const takenMs = monotonicNow() - startedAt
  await stop()
  if (code === 'path-changed')
    await until('packets pass', async () => (await from.ping(to, 1)).received === 1)
  return takenMs
}
