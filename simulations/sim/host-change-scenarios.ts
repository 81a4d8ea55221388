/**
 * Scenarios in which hosts change: restarts, upgrades, new addresses, cloned identities, and crashes at every disk
 * write.
 */

import { parsePrefixOrThrow } from '../parse-or-throw.ts'
import type { SimulatedCluster } from './cluster.ts'
import { adapterCallKinds } from './fake-kernel-adapters.ts'
import type { SimulatedHost } from './host.ts'
import { defaultScenarioPool, firstHostAsSeed, ownedRoutesOf, type Scenario } from './scenario.ts'

/**
 * The time allowed for detecting a duplicate identity. A cloned host looks for the original at startup, and then every
 * 10 s.
 */
const cloneDetectionMs = 30_000

export const hostChangeScenarios: readonly Scenario[] = [
  {
    name: 'mass-restart',
    guarantee:
      'agents that are all killed at once come back with their subnets, and no route flaps',
    nodesMin: 3,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    run: massRestart,
  },
  {
    name: 'rolling-upgrade',
    guarantee:
      'agents of a later version and of this one agree while hosts are upgraded one by one',
    nodesMin: 3,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    run: rollingUpgrade,
  },
  {
    name: 'address-changes',
    guarantee: 'hosts whose addresses change keep their subnets, and all routes follow them',
    nodesMin: 3,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    run: addressChanges,
  },
  {
    name: 'one-way',
    guarantee: 'hosts that are heard and do not hear, or hear and are not heard, are heard again',
    nodesMin: 4,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    run: oneWay,
  },
  {
    name: 'crash-at-every-write',
    guarantee:
      'agents that die before or after any of their first writes come back with what they had',
    nodesMin: 3,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    run: crashAtEveryWrite,
  },
  {
    name: 'small-subnets',
    guarantee: 'what containers were told that they have nobody else gets, whenever agents die',
    nodesMin: 3,
    seeds: firstHostAsSeed,
    pool: () => ({ prefix: parsePrefixOrThrow('172.16.0.0/22'), subnetLength: 27 }),
    run: smallSubnets,
  },
  {
    name: 'copied-identity',
    guarantee: 'a copy of a host stays up without taking anything from it, and is told of',
    nodesMin: 3,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    run: copiedIdentity,
  },
  {
    name: 'ports-fail',
    guarantee: 'traffic goes on while any port of an agent fails, hangs or is slow',
    nodesMin: 3,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    run: adaptersFail,
  },
]

const writesOf = (cluster: SimulatedCluster): string =>
  cluster.hosts.map(({ kernel }) => kernel.routeWrites).join(' ')

const subnetsOf = (cluster: SimulatedCluster): string =>
  cluster.hosts.map((host) => cluster.subnetOf(host)).join(' ')

/** Snapshots the hosts' subnets and route write counts, and returns assertions that they have not changed since. */
function snapshotCluster(cluster: SimulatedCluster) {
  const writes = writesOf(cluster)
  const subnets = subnetsOf(cluster)
  return {
    expectSubnets: () =>
      cluster.expect(
        subnetsOf(cluster) === subnets,
        `${subnets} are kept, not ${subnetsOf(cluster)}`,
      ),
    expectNoFlap: () =>
      cluster.expect(
        writesOf(cluster) === writes,
        `no route flaps: ${writes}, then ${writesOf(cluster)}`,
      ),
  }
}

function massRestart(cluster: SimulatedCluster): void {
  const { random } = cluster.world
  cluster.start(cluster.hosts, 500)
  cluster.settle('before')
  cluster.world.runFor(10_000)
  // Disconnect one host briefly before all hosts restart. The other hosts are then likely to restart with an outdated
  // copy of its record.
  const missed = random.sample(cluster.hosts, 1)
  const others = cluster.hosts.filter((host) => !missed.includes(host))
  const ids = (hosts: readonly SimulatedHost[]) => hosts.map(({ config }) => config.self)
  cluster.network.mute(ids(missed), ids(others))
  cluster.world.runFor(20_000)
  cluster.network.unmute()
  cluster.settle('it is heard again', 30_000)
  // Wait until the disk writes that follow a route change have completed.
  cluster.world.runFor(250)
  const before = snapshotCluster(cluster)
  for (const host of cluster.hosts) cluster.crash(host)
  cluster.world.runFor(random.between(0, 5_000))
  cluster.start(cluster.hosts, 500)
  cluster.settle('all restarted')
  cluster.monitor.expectNoActivity('all restarted')
  before.expectNoFlap()
  before.expectSubnets()
}

function rollingUpgrade(cluster: SimulatedCluster): void {
  cluster.start(cluster.hosts, 500)
  cluster.settle('before')
  const before = snapshotCluster(cluster)
  const hosts = cluster.world.random.shuffled(cluster.hosts)
  for (const [index, host] of hosts.entries()) {
    cluster.crash(host)
    host.isUpgraded = true
    cluster.start([host], 0)
    cluster.world.runFor(cluster.world.random.between(500, 2_500))
    if (index === hosts.length >> 1) cluster.settle('half of them')
  }
  cluster.settle('all of them')
  cluster.monitor.expectNoActivity('all of them')
  before.expectNoFlap()
  before.expectSubnets()
}

function addressChanges(cluster: SimulatedCluster): void {
  cluster.start(cluster.hosts, 500)
  cluster.settle('before')
  cluster.world.runFor(10_000)
  const before = snapshotCluster(cluster)
  const [, ...others] = cluster.hosts
  for (const host of others) {
    cluster.assignNewAddresses(host)
    cluster.world.runFor(cluster.world.random.between(0, 1_000))
  }
  cluster.settle('moved one by one')
  for (const host of others) cluster.assignNewAddresses(host)
  cluster.settle('moved all at once')
  // Give the nodes time to withdraw the failure reports that they published while the hosts were moving.
  cluster.world.runFor(20_000)
  cluster.monitor.expectNoActivity('moved all at once')
  before.expectSubnets()
}

function oneWay(cluster: SimulatedCluster): void {
  const { random } = cluster.world
  cluster.start(cluster.hosts, 500)
  cluster.settle('before')
  cluster.world.runFor(10_000)
  const before = snapshotCluster(cluster)
  const ids = (hosts: readonly SimulatedHost[]) => hosts.map(({ config }) => config.self)
  for (const direction of ['unheard', 'unhearing'] as const) {
    const some = random.sample(cluster.hosts, 1 + random.below(cluster.hosts.length >> 1))
    const rest = cluster.hosts.filter((host) => !some.includes(host))
    const [from, to] = direction === 'unheard' ? [some, rest] : [rest, some]
    cluster.network.mute(ids(from), ids(to))
    cluster.world.runFor(30_000)
    cluster.network.unmute()
    cluster.settle(`heard again after being ${direction}`, 30_000)
  }
  cluster.monitor.expectNoActivity('heard again')
  before.expectSubnets()
}

function crashAtEveryWrite(cluster: SimulatedCluster): void {
  const [first, ...others] = cluster.hosts
  if (!first) return
  for (const [index, host] of cluster.hosts.entries()) {
    host.crashAt = { write: 1 + (index >> 1), moment: index % 2 === 0 ? 'before' : 'after' }
  }
  for (let round = 0; round < 6; round += 1) {
    cluster.start(
      cluster.hosts.filter((host) => !host.isRunning),
      500,
    )
    cluster.world.runFor(4_000)
    for (const host of cluster.running) cluster.allocateWithoutWaiting(host)
    cluster.world.runFor(1_000)
  }
  for (const host of cluster.hosts) host.crashAt = undefined
  cluster.start(
    cluster.hosts.filter((host) => !host.isRunning),
    500,
  )
  cluster.settle('all run')
  const before = snapshotCluster(cluster)
  for (let write = 1; write <= 4; write += 1) {
    for (const moment of ['before', 'after'] as const) {
      for (const host of others) {
        cluster.crash(host)
        host.crashAt = { write, moment }
      }
      cluster.start(others, 500)
      cluster.world.runFor(4_000)
      for (const host of others) {
        host.crashAt = undefined
        if (!host.isRunning) cluster.start([host], 100)
      }
      cluster.settle(`dead ${moment} write ${write}`)
    }
  }
  cluster.monitor.expectNoActivity('after all')
  before.expectSubnets()
}

/**
 * Crashes agents while they allocate addresses. Small subnets make it likely that a bug would grant an address twice.
 */
function smallSubnets(cluster: SimulatedCluster): void {
  const { random } = cluster.world
  cluster.start(cluster.hosts, 500)
  cluster.settle('before')
  for (let round = 0; round < 8; round += 1) {
    for (const host of cluster.running) cluster.allocateWithoutWaiting(host)
    cluster.world.runFor(random.between(0, 6))
    const victims = random.sample(cluster.running, 2)
    for (const host of victims) cluster.crash(host)
    cluster.start(victims, 100)
    cluster.world.runFor(2_000)
  }
  cluster.settle('after')
}

function copiedIdentity(cluster: SimulatedCluster): void {
  const original = cluster.host(cluster.hosts.length - 1)
  cluster.start(cluster.hosts, 500)
  cluster.settle('before')
  cluster.world.runFor(10_000)
  const before = snapshotCluster(cluster)
  const routes = ownedRoutesOf(original).length
  const copy = cluster.startClone(original)
  const isAware = ({ agent }: SimulatedHost) =>
    agent?.view().problems.some(({ code }) => code === 'duplicate-identity') === true
  const areAllAware = () => isAware(copy) && isAware(original)
  cluster.world.runUntil(areAllAware, { withinMs: cloneDetectionMs, everyMs: 100 })
  cluster.expect(areAllAware(), 'the copy and the original know of each other', copy.name)
  cluster.world.runFor(cloneDetectionMs)
  before.expectNoFlap()
  cluster.removeClone(copy)
  cluster.settle('the copy is gone', 60_000)
  // The original host publishes a new node record once it notices that its clone is gone. Wait for that update now,
  // because it would fail the `expectNoActivity` check below.
  cluster.world.runFor(cloneDetectionMs)
  cluster.monitor.expectNoActivity('the copy is gone')
  before.expectSubnets()
  cluster.expect(
    ownedRoutesOf(original).length === routes,
    'it has all of its routes',
    original.name,
  )
}

function adaptersFail(cluster: SimulatedCluster): void {
  const host = cluster.host(1)
  cluster.assignNewAddresses(host, 1)
  cluster.start(cluster.hosts, 500)
  cluster.settle('before')
  cluster.allocate(host, 2)
  cluster.world.runFor(5_000)
  cluster.monitor.withTrafficChecks(() => {
    for (const port of adapterCallKinds) {
      for (const fault of ['failing', 'hung', 'slow'] as const) {
        host.adapterFaults.set(port, fault)
        cluster.crash(host)
        cluster.start([host], 0)
        cluster.world.runFor(8_000)
      }
      host.adapterFaults.clear()
    }
    cluster.settle('mended')
  })
}
