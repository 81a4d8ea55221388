/** Scenarios with hosts on several LANs around a router, or on a network that drops packets. */

import { fullMeshNodeLimit } from '../../src/core/records/connected-peers.ts'
import type { SimulatedCluster } from './cluster.ts'
import type { SimulatedHost } from './host.ts'
import { defaultScenarioPool, firstHostAsSeed, type Scenario } from './scenario.ts'

const lanCount = 3

export const routerScenarios: readonly Scenario[] = [
  {
    name: 'routers',
    guarantee: 'hosts of three LANs route to each other, move between them, and outlast the router',
    nodesMin: 6,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    run: acrossRouters,
  },
  {
    name: 'underlays',
    guarantee:
      'a host whose network changes finds its paths to all others, and idle probes do not grow with the cluster',
    nodesMin: 3,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    run: changingUnderlay,
  },
]

const lanOf = (cluster: SimulatedCluster, host: SimulatedHost): number =>
  cluster.hosts.indexOf(host) % lanCount

function acrossRouters(cluster: SimulatedCluster): void {
  for (const host of cluster.hosts) {
    const lan = lanOf(cluster, host)
    // Do not move the hosts on LAN 0. One of them is the seed, and all other hosts are configured with its address.
    if (lan > 0) cluster.assignNewAddresses(host, lan)
  }
  cluster.start(cluster.hosts, 500)
  cluster.settle('three LANs')
  cluster.monitor.expectNoActivity('three LANs')

  const [moved] = cluster.world.random.sample(
    cluster.hosts.filter((host) => lanOf(cluster, host) > 0),
    1,
  )
  if (moved) {
    cluster.assignNewAddresses(moved, lanCount - lanOf(cluster, moved))
    // Give the other nodes time to learn of the move.
    cluster.world.runFor(3_000)
    cluster.settle('one has moved')
  }

  const hostsByLan = Map.groupBy(
    cluster.hosts,
    (host) => (host.uplinkAddresses[0]?.value ?? 0n) >> 16n,
  )
  cluster.partition([...hostsByLan.values()])
  cluster.world.runFor(20_000)
  cluster.heal()
  cluster.settle('the router is back')

  for (const host of cluster.hosts) cluster.crash(host)
  cluster.start(cluster.hosts, 500)
  cluster.settle('all restarted')
}

function changingUnderlay(cluster: SimulatedCluster): void {
  const { hosts, world } = cluster
  cluster.hasBlockedPaths = true
  cluster.start(hosts, 500)
  cluster.settle('direct')
  cluster.monitor.runUnmeasured(60_000)
  const before = hosts.map(({ probesSent }) => probesSent)
  cluster.monitor.runUnmeasured(60_000)
  const maxProbesSent = Math.max(
    ...hosts.map(({ probesSent }, at) => probesSent - (before[at] ?? 0)),
  )
  cluster.expect(
    maxProbesSent >= 14 && maxProbesSent <= 16,
    `${maxProbesSent} probes in an idle minute`,
  )
  cluster.addRemark(`probes of a host in an idle minute: at most ${maxProbesSent}`)

  const { kernel } = cluster.host(world.random.below(hosts.length))
  // Allow extra time if the cluster is too large for a full mesh. Each host then retests its paths to other hosts in
  // batches.
  const batchesMs = hosts.length > fullMeshNodeLimit ? 10_000 + hosts.length * 200 : 0
  for (const [name, conditions, withinMs] of [
    ['source check', { dropsPoolSources: true, acceptsOnlyReplies: true }, 10_000],
    ['smaller MTU', { dropsPoolSources: true, mtu: 1_400 }, 20_000],
    ['direct again', {}, 70_000],
  ] as const) {
    kernel.conditions = conditions
    cluster.settle(name, withinMs + batchesMs)
    cluster.monitor.runUnmeasured(60_000)
  }
}
