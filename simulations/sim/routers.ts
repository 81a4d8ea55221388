/** Scenarios with hosts on several LANs around a router, or on a network that drops packets. */

import { fullMeshNodeLimit } from '../../src/core/records/peers.ts'
import type { SimulatedCluster } from './cluster.ts'
import type { SimulatedHost } from './host.ts'
import { defaultScenarioPool, firstHostAsSeed, type Scenario } from './scenario.ts'

const lans = 3

export const routerScenarios: readonly Scenario[] = [
  {
    name: 'routers',
    promise: 'hosts of three LANs route to each other, move between them, and outlast the router',
    nodesMin: 6,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    play: acrossRouters,
  },
  {
    name: 'underlays',
    promise:
      'a host whose network changes finds its paths to all others, and idle probes do not grow with the cluster',
    nodesMin: 3,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    play: changingUnderlay,
  },
]

const lanOf = (swarm: SimulatedCluster, host: SimulatedHost): number =>
  swarm.hosts.indexOf(host) % lans

function acrossRouters(swarm: SimulatedCluster): void {
  for (const host of swarm.hosts) {
    const lan = lanOf(swarm, host)
    // Leave the hosts on LAN 0 at their addresses. They include the seed host, whose address is in every other host's
    // configuration.
    if (lan > 0) swarm.readdress(host, lan)
  }
  swarm.start(swarm.hosts, 500)
  swarm.settle('three LANs')
  swarm.referee.stayQuiet('three LANs')

  const [moved] = swarm.world.random.sample(
    swarm.hosts.filter((host) => lanOf(swarm, host) > 0),
    1,
  )
  if (moved) {
    swarm.readdress(moved, lans - lanOf(swarm, moved))
    // Give the other nodes time to learn of the move.
    swarm.world.runFor(3_000)
    swarm.settle('one has moved')
  }

  const apart = Map.groupBy(swarm.hosts, (host) => (host.place[0]?.value ?? 0n) >> 16n)
  swarm.partition([...apart.values()])
  swarm.world.runFor(20_000)
  swarm.heal()
  swarm.settle('the router is back')

  for (const host of swarm.hosts) swarm.crash(host)
  swarm.start(swarm.hosts, 500)
  swarm.settle('all restarted')
}

function changingUnderlay(swarm: SimulatedCluster): void {
  const { hosts, world } = swarm
  swarm.isRough = true
  swarm.start(hosts, 500)
  swarm.settle('direct')
  swarm.referee.rest(60_000)
  const before = hosts.map(({ probesSent }) => probesSent)
  swarm.referee.rest(60_000)
  const most = Math.max(...hosts.map(({ probesSent }, at) => probesSent - (before[at] ?? 0)))
  swarm.expect(most >= 14 && most <= 16, `${most} probes in an idle minute`)
  swarm.remark(`probes of a host in an idle minute: at most ${most}`)

  const { kernel } = swarm.host(world.random.below(hosts.length))
  // Allow extra time if the cluster is too large for a full mesh. Each host then retests its paths to other hosts in
  // batches.
  const batchesMs = hosts.length > fullMeshNodeLimit ? 10_000 + hosts.length * 200 : 0
  for (const [name, conditions, withinMs] of [
    ['source check', { checksSources: true, dropsInput: true }, 10_000],
    ['smaller MTU', { checksSources: true, mtu: 1_400 }, 20_000],
    ['direct again', {}, 70_000],
  ] as const) {
    kernel.conditions = conditions
    swarm.settle(name, withinMs + batchesMs)
    swarm.referee.rest(60_000)
  }
}
