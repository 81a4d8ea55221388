/**
 * Scenarios in which hosts change: restarts, upgrades, new addresses, cloned identities, and crashes at every disk
 * write.
 */

import { prefixOf } from '../literal.ts'
import type { SimulatedCluster } from './cluster.ts'
import type { SimulatedHost } from './host.ts'
import { adapterCallKinds } from './host-ports.ts'
import { defaultScenarioPool, firstHostAsSeed, ownedRoutesOf, type Scenario } from './scenario.ts'

/**
 * The time allowed for detecting a duplicate identity. A cloned host looks for the original at startup, and then every
 * 10 s.
 */
const cloneDetectionMs = 30_000

export const scenariosWhereHostsChange: readonly Scenario[] = [
  {
    name: 'mass-restart',
    promise: 'agents that are all killed at once come back with their subnets, and no route flaps',
    nodesMin: 3,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    play: massRestart,
  },
  {
    name: 'rolling-upgrade',
    promise: 'agents of a later version and of this one agree while hosts are upgraded one by one',
    nodesMin: 3,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    play: rollingUpgrade,
  },
  {
    name: 'address-changes',
    promise: 'hosts whose addresses change keep their subnets, and all routes follow them',
    nodesMin: 3,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    play: addressChanges,
  },
  {
    name: 'one-way',
    promise: 'hosts that are heard and do not hear, or hear and are not heard, are heard again',
    nodesMin: 4,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    play: oneWay,
  },
  {
    name: 'crash-at-every-write',
    promise:
      'agents that die before or after any of their first writes come back with what they had',
    nodesMin: 3,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    play: crashAtEveryWrite,
  },
  {
    name: 'small-subnets',
    promise: 'what containers were told that they have nobody else gets, whenever agents die',
    nodesMin: 3,
    seeds: firstHostAsSeed,
    pool: () => ({ prefix: prefixOf('172.16.0.0/22'), subnetLength: 27 }),
    play: smallSubnets,
  },
  {
    name: 'copied-identity',
    promise: 'a copy of a host stays up without taking anything from it, and is told of',
    nodesMin: 3,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    play: copiedIdentity,
  },
  {
    name: 'ports-fail',
    promise: 'traffic goes on while any port of an agent fails, hangs or is slow',
    nodesMin: 3,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    play: portsFail,
  },
]

const writesOf = (swarm: SimulatedCluster): string =>
  swarm.hosts.map(({ kernel }) => kernel.writes).join(' ')

const subnetsOf = (swarm: SimulatedCluster): string =>
  swarm.hosts.map((host) => swarm.subnetOf(host)).join(' ')

/** Snapshots the hosts' subnets and route write counts, and returns assertions that they have not changed since. */
function remembered(swarm: SimulatedCluster) {
  const writes = writesOf(swarm)
  const subnets = subnetsOf(swarm)
  return {
    expectSubnets: () =>
      swarm.expect(subnetsOf(swarm) === subnets, `${subnets} are kept, not ${subnetsOf(swarm)}`),
    expectNoFlap: () =>
      swarm.expect(
        writesOf(swarm) === writes,
        `no route flaps: ${writes}, then ${writesOf(swarm)}`,
      ),
  }
}

function massRestart(swarm: SimulatedCluster): void {
  const { random } = swarm.world
  swarm.start(swarm.hosts, 500)
  swarm.settle('before')
  swarm.world.runFor(10_000)
  // Briefly make one host unreachable before all hosts restart. This makes its node record the most likely to be out
  // of date on disk.
  const missed = random.sample(swarm.hosts, 1)
  const others = swarm.hosts.filter((host) => !missed.includes(host))
  const ids = (hosts: readonly SimulatedHost[]) => hosts.map(({ config }) => config.self)
  swarm.network.mute(ids(missed), ids(others))
  swarm.world.runFor(20_000)
  swarm.network.unmute()
  swarm.settle('it is heard again', 30_000)
  // Wait until the disk writes that follow a route change have completed.
  swarm.world.runFor(250)
  const before = remembered(swarm)
  for (const host of swarm.hosts) swarm.crash(host)
  swarm.world.runFor(random.between(0, 5_000))
  swarm.start(swarm.hosts, 500)
  swarm.settle('all restarted')
  swarm.referee.stayQuiet('all restarted')
  before.expectNoFlap()
  before.expectSubnets()
}

function rollingUpgrade(swarm: SimulatedCluster): void {
  swarm.start(swarm.hosts, 500)
  swarm.settle('before')
  const before = remembered(swarm)
  const hosts = swarm.world.random.shuffled(swarm.hosts)
  for (const [index, host] of hosts.entries()) {
    swarm.crash(host)
    host.isUpgraded = true
    swarm.start([host], 0)
    swarm.world.runFor(swarm.world.random.between(500, 2_500))
    if (index === hosts.length >> 1) swarm.settle('half of them')
  }
  swarm.settle('all of them')
  swarm.referee.stayQuiet('all of them')
  before.expectNoFlap()
  before.expectSubnets()
}

function addressChanges(swarm: SimulatedCluster): void {
  swarm.start(swarm.hosts, 500)
  swarm.settle('before')
  swarm.world.runFor(10_000)
  const before = remembered(swarm)
  const [, ...others] = swarm.hosts
  for (const host of others) {
    swarm.readdress(host)
    swarm.world.runFor(swarm.world.random.between(0, 1_000))
  }
  swarm.settle('moved one by one')
  for (const host of others) swarm.readdress(host)
  swarm.settle('moved all at once')
  // Give the nodes time to withdraw the failure reports that they published while the hosts were moving.
  swarm.world.runFor(20_000)
  swarm.referee.stayQuiet('moved all at once')
  before.expectSubnets()
}

function oneWay(swarm: SimulatedCluster): void {
  const { random } = swarm.world
  swarm.start(swarm.hosts, 500)
  swarm.settle('before')
  swarm.world.runFor(10_000)
  const before = remembered(swarm)
  const ids = (hosts: readonly SimulatedHost[]) => hosts.map(({ config }) => config.self)
  for (const direction of ['unheard', 'unhearing'] as const) {
    const some = random.sample(swarm.hosts, 1 + random.below(swarm.hosts.length >> 1))
    const rest = swarm.hosts.filter((host) => !some.includes(host))
    const [from, to] = direction === 'unheard' ? [some, rest] : [rest, some]
    swarm.network.mute(ids(from), ids(to))
    swarm.world.runFor(30_000)
    swarm.network.unmute()
    swarm.settle(`heard again after being ${direction}`, 30_000)
  }
  swarm.referee.stayQuiet('heard again')
  before.expectSubnets()
}

function crashAtEveryWrite(swarm: SimulatedCluster): void {
  const [first, ...others] = swarm.hosts
  if (!first) return
  for (const [index, host] of swarm.hosts.entries()) {
    host.crashAt = { write: 1 + (index >> 1), moment: index % 2 === 0 ? 'before' : 'after' }
  }
  for (let round = 0; round < 6; round += 1) {
    swarm.start(
      swarm.hosts.filter((host) => !host.isRunning),
      500,
    )
    swarm.world.runFor(4_000)
    for (const host of swarm.running) swarm.tryAllocate(host)
    swarm.world.runFor(1_000)
  }
  for (const host of swarm.hosts) host.crashAt = undefined
  swarm.start(
    swarm.hosts.filter((host) => !host.isRunning),
    500,
  )
  swarm.settle('all run')
  const before = remembered(swarm)
  for (let write = 1; write <= 4; write += 1) {
    for (const moment of ['before', 'after'] as const) {
      for (const host of others) {
        swarm.crash(host)
        host.crashAt = { write, moment }
      }
      swarm.start(others, 500)
      swarm.world.runFor(4_000)
      for (const host of others) {
        host.crashAt = undefined
        if (!host.isRunning) swarm.start([host], 100)
      }
      swarm.settle(`dead ${moment} write ${write}`)
    }
  }
  swarm.referee.stayQuiet('after all')
  before.expectSubnets()
}

/**
 * Crashes agents while they allocate addresses. Small subnets make it likely that a bug would grant an address twice.
 */
function smallSubnets(swarm: SimulatedCluster): void {
  const { random } = swarm.world
  swarm.start(swarm.hosts, 500)
  swarm.settle('before')
  for (let round = 0; round < 8; round += 1) {
    for (const host of swarm.running) swarm.tryAllocate(host)
    swarm.world.runFor(random.between(0, 6))
    const victims = random.sample(swarm.running, 2)
    for (const host of victims) swarm.crash(host)
    swarm.start(victims, 100)
    swarm.world.runFor(2_000)
  }
  swarm.settle('after')
}

function copiedIdentity(swarm: SimulatedCluster): void {
  const original = swarm.host(swarm.hosts.length - 1)
  swarm.start(swarm.hosts, 500)
  swarm.settle('before')
  swarm.world.runFor(10_000)
  const before = remembered(swarm)
  const routes = ownedRoutesOf(original).length
  const copy = swarm.copy(original)
  const isAware = ({ agent }: SimulatedHost) =>
    agent?.view().problems.some(({ code }) => code === 'duplicate-identity') === true
  const areAllAware = () => isAware(copy) && isAware(original)
  swarm.world.runUntil(areAllAware, { withinMs: cloneDetectionMs, everyMs: 100 })
  swarm.expect(areAllAware(), 'the copy and the original know of each other', copy.name)
  swarm.world.runFor(cloneDetectionMs)
  before.expectNoFlap()
  swarm.endCopy(copy)
  swarm.settle('the copy is gone', 60_000)
  // The original host publishes a new node record once it notices that its clone is gone. Wait for that update now,
  // because it would fail the `stayQuiet` check below.
  swarm.world.runFor(cloneDetectionMs)
  swarm.referee.stayQuiet('the copy is gone')
  before.expectSubnets()
  swarm.expect(ownedRoutesOf(original).length === routes, 'it has all of its routes', original.name)
}

function portsFail(swarm: SimulatedCluster): void {
  const host = swarm.host(1)
  swarm.readdress(host, 1)
  swarm.start(swarm.hosts, 500)
  swarm.settle('before')
  swarm.allocate(host, 2)
  swarm.world.runFor(5_000)
  swarm.referee.keepTraffic(() => {
    for (const port of adapterCallKinds) {
      for (const fault of ['failing', 'hung', 'slow'] as const) {
        host.portFaults.set(port, fault)
        swarm.crash(host)
        swarm.start([host], 0)
        swarm.world.runFor(8_000)
      }
      host.portFaults.clear()
    }
    swarm.settle('mended')
  })
}
