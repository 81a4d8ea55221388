/** Scenarios in which hosts die, freeze, lose their state and return. */

import { parseAddressOrThrow } from '../parse-or-throw.ts'
import type { SimulatedCluster } from './cluster.ts'
import type { SimulatedHost } from './host.ts'
import { defaultScenarioPool, firstHostAsSeed, ownedRoutesOf, type Scenario } from './scenario.ts'

/** The time limit for the routes of all hosts to converge after a change, in virtual time. */
const convergeLimitMs = 10_000
/** The time limit for converging after one host loses power, in a cluster of any size. */
const singleFailureLimitMs = 5_000
/** The time limit for converging after up to half of the hosts lose power, in a cluster too large for a full mesh. */
const massFailureLimitMs = 60_000

export const hostFailureScenarios: readonly Scenario[] = [
  {
    name: 'hosts-die',
    guarantee:
      'routes to hosts without power are unreachable within seconds, and lead there again once they are back',
    nodesMin: 3,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    run: hostsDie,
  },
  {
    name: 'freeze',
    guarantee: 'agents that stand still for a minute cost no route, and miss nobody themselves',
    nodesMin: 3,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    run: freeze,
  },
  {
    name: 'set-up-anew',
    guarantee: 'a host that is set up anew, again and again, leaves one subnet taken',
    nodesMin: 3,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    timing: { displacedMs: 5_000, tenureMs: 10_000 },
    run: reinstallRepeatedly,
  },
  {
    name: 'set-up-anew-without-address',
    guarantee:
      'hosts that are set up anew after they had lost their address are found, the seed too',
    nodesMin: 3,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    timing: { displacedMs: 5_000, tenureMs: 10_000 },
    run: reinstallWithoutAddress,
  },
  {
    name: 'gone-for-long',
    guarantee:
      'the subnet of a host that is gone for long is free, and its former holder takes another one',
    nodesMin: 5,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    timing: { reclaimMs: 60_000, tenureMs: 20_000 },
    run: goneForLong,
  },
  {
    name: 'leases-outlive-a-partition',
    guarantee: 'containers keep the addresses that they had on both sides of a partition',
    nodesMin: 4,
    seeds: (nodes) => [0, nodes >> 1],
    pool: defaultScenarioPool,
    run: leasesOutlivePartition,
  },
]

const randomMinority = (cluster: SimulatedCluster): SimulatedHost[] => {
  const most = Math.max(1, (cluster.hosts.length - 1) >> 1)
  return cluster.world.random.sample(cluster.hosts, cluster.world.random.below(most) + 1)
}

function hostsDie(cluster: SimulatedCluster): void {
  cluster.start(cluster.hosts, 500)
  cluster.settle('before')
  cluster.monitor.runUnmeasured(10_000)
  const [one] = cluster.world.random.sample(cluster.hosts, 1)
  if (!one) return
  cluster.powerOff(one)
  cluster.settle('one without power', singleFailureLimitMs)
  cluster.powerOn(one)
  cluster.settle('its power again', convergeLimitMs)
  cluster.monitor.runUnmeasured(30_000)
  const dead = randomMinority(cluster)
  const held = dead.map((host) => cluster.subnetOf(host))
  for (const host of dead) cluster.powerOff(host)
  cluster.settle('without power', cluster.hosts.length > 32 ? massFailureLimitMs : convergeLimitMs)
  cluster.monitor.expectNoActivity('without power')
  for (const host of dead) cluster.powerOn(host)
  cluster.settle('power again', convergeLimitMs)
  cluster.monitor.expectNoActivity('power again')
  cluster.expect(
    held.join() === dead.map((host) => cluster.subnetOf(host)).join(),
    'all have what they had',
  )
}

function freeze(cluster: SimulatedCluster): void {
  cluster.start(cluster.hosts, 500)
  cluster.settle('before')
  cluster.world.runFor(10_000)
  const writes = () => cluster.hosts.map(({ kernel }) => kernel.routeWrites).join(' ')
  const before = writes()
  const frozen = randomMinority(cluster)
  for (const host of frozen) host.freeze()
  cluster.world.runFor(60_000)
  for (const host of frozen) host.thaw()
  cluster.settle('thawed', convergeLimitMs)
  cluster.monitor.expectNoActivity('thawed')
  cluster.expect(writes() === before, `no route flaps: kernel writes ${before}, then ${writes()}`)
}

function reinstallRepeatedly(cluster: SimulatedCluster): void {
  cluster.start(cluster.hosts, 500)
  cluster.settle('before')
  let host = cluster.host(cluster.hosts.length - 1)
  for (let round = 1; round <= 3; round += 1) {
    host = cluster.reinstall(host)
    cluster.settle(`set up anew, time ${round}`, 60_000)
    // Wait until each host has exactly one route per peer. The reinstalled host's old subnet keeps an extra route
    // until its old identity is evicted.
    const hasOneRoutePerPeer = () =>
      cluster.running.every((each) => ownedRoutesOf(each).length === cluster.running.length - 1)
    cluster.world.runUntil(hasOneRoutePerPeer, { withinMs: 120_000, everyMs: 500 })
    cluster.expect(hasOneRoutePerPeer(), `one subnet for each host, after ${round} times`)
  }
  cluster.settle('after')
  cluster.monitor.expectNoActivity('after')
}

/**
 * Removes some hosts' addresses, and then reinstalls those hosts. The cluster must detect that their old identities
 * are gone, even though it has no address to dial.
 */
function reinstallWithoutAddress(cluster: SimulatedCluster): void {
  cluster.start(cluster.hosts, 500)
  cluster.settle('before')
  cluster.world.runFor(10_000)
  for (const host of [cluster.host(0), cluster.host(cluster.hosts.length - 1)]) {
    host.kernel.setLink('eth0', 'down')
    cluster.world.runFor(3_000)
    cluster.reinstall(host)
    cluster.settle(`${host.name} is set up anew`, 60_000)
  }
  cluster.world.runFor(180_000)
  cluster.monitor.expectNoActivity('after')
}

function goneForLong(cluster: SimulatedCluster): void {
  const [newcomer, ...others] = [...cluster.hosts].reverse()
  const [gone] = others
  if (!newcomer || !gone) return
  cluster.start(others, 500)
  cluster.settle('before')
  const held = cluster.subnetOf(gone)
  cluster.powerOff(gone)
  cluster.settle('gone', convergeLimitMs)
  cluster.world.runFor(50_000)
  cluster.settle('still its own')
  cluster.world.runFor(60_000)
  cluster.settle('reclaimed')
  cluster.monitor.expectNoActivity('reclaimed')
  cluster.start([newcomer], 0)
  cluster.settle('newcomer')
  const taken = cluster.subnetOf(newcomer)
  cluster.expect(taken === held, `the newcomer takes ${held}, has ${taken}`, newcomer.name)
  cluster.powerOn(gone)
  cluster.settle('back')
  cluster.expect(cluster.subnetOf(newcomer) === held, `the newcomer keeps ${held}`, newcomer.name)
  cluster.monitor.expectNoActivity('back')
}

/**
 * Starts a cluster as two disconnected halves, and then connects them. By that time, both halves have claimed the same
 * subnets and run containers in them.
 */
function leasesOutlivePartition(cluster: SimulatedCluster): void {
  const { random } = cluster.world
  const middle = cluster.hosts.length >> 1
  cluster.partition([cluster.hosts.slice(0, middle), cluster.hosts.slice(middle)])
  cluster.start(cluster.hosts, 500)
  cluster.settle('apart', 180_000)
  for (const host of cluster.hosts) cluster.allocate(host, random.below(40))
  // Lease the same address on both sides of the partition, to cause a conflict when the partition heals.
  const duplicateAddress = parseAddressOrThrow('172.16.3.254')
  const holders = cluster.hosts.filter((host) => cluster.subnetOf(host) === '172.16.0.0/22')
  for (const host of holders) cluster.allocateAt(host, duplicateAddress)
  cluster.heal()
  // Crash hosts soon after the partition heals, before they have stored the records from the other side. They then
  // restart and grant addresses without knowing which addresses the other side uses.
  cluster.world.runFor(random.between(300, 2_500))
  const killed = random.sample(cluster.hosts, cluster.hosts.length >> 1)
  for (const host of killed) cluster.crash(host)
  cluster.start(killed, 200)
  cluster.world.runFor(400)
  for (const host of killed) cluster.allocateWithoutWaiting(host)
  cluster.settle('joined')
  cluster.monitor.expectNoActivity('joined')
  const lost = holders.filter(({ agent }) =>
    agent
      ?.view()
      .kept.some(
        ({ lease, lostTo }) => lostTo !== '' && lease.address.text === duplicateAddress.text,
      ),
  )
  cluster.expect(
    holders.length === 2 && lost.length === 1,
    `${lost.length} of ${holders.length} say that ${duplicateAddress.text} is lost`,
  )
  for (const host of cluster.hosts) cluster.allocate(host, 5)
  cluster.settle('more containers')
  const victims = random.sample(cluster.hosts, 2)
  for (const host of victims) cluster.crash(host)
  cluster.start(victims, 500)
  cluster.settle('agents killed', convergeLimitMs)
  const dead = random.sample(cluster.hosts, 1)
  for (const host of dead) cluster.powerOff(host)
  cluster.settle('a host without power', convergeLimitMs)
  for (const host of dead) cluster.powerOn(host)
  cluster.settle('power again', convergeLimitMs)
  for (const host of cluster.hosts) {
    const old = host.agent?.view().kept.map(({ lease }) => lease) ?? []
    cluster.release(host, old)
    cluster.allocate(host, 3)
  }
  cluster.settle('the old containers are gone')
  const isOver = ({ agent }: SimulatedHost) => agent?.view().own.kept.length === 0
  cluster.expect(cluster.hosts.every(isOver), 'nobody keeps anything')
  const owned = new Set(cluster.hosts.map((host) => ownedRoutesOf(host).length))
  cluster.expect(
    owned.size === 1 && owned.has(cluster.hosts.length - 1),
    'one route for each subnet',
  )
  cluster.monitor.expectNoActivity('the old containers are gone')
}
