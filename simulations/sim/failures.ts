/** Scenarios in which hosts die, freeze, lose their state and return. */

import { addressOf } from '../literal.ts'
import type { SimulatedCluster } from './cluster.ts'
import type { SimulatedHost } from './host.ts'
import { defaultScenarioPool, firstHostAsSeed, ownedRoutesOf, type Scenario } from './scenario.ts'

/** The time limit for the routes of all hosts to converge after a change, in virtual time. */
const soonMs = 10_000
/** The time limit for converging after one host loses power, in a cluster of any size. */
const oneMs = 5_000
/** The time limit for converging after up to half of the hosts lose power, in a cluster too large for a full mesh. */
const manyMs = 60_000

export const hostFailureScenarios: readonly Scenario[] = [
  {
    name: 'hosts-die',
    promise:
      'routes to hosts without power are unreachable within seconds, and lead there again once they are back',
    nodesMin: 3,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    play: hostsDie,
  },
  {
    name: 'freeze',
    promise: 'agents that stand still for a minute cost no route, and miss nobody themselves',
    nodesMin: 3,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    play: freeze,
  },
  {
    name: 'set-up-anew',
    promise: 'a host that is set up anew, again and again, leaves one subnet taken',
    nodesMin: 3,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    timing: { displacedMs: 5_000, tenureMs: 10_000 },
    play: setUpAnew,
  },
  {
    name: 'set-up-anew-without-address',
    promise: 'hosts that are set up anew after they had lost their address are found, the seed too',
    nodesMin: 3,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    timing: { displacedMs: 5_000, tenureMs: 10_000 },
    play: setUpAnewWithoutAddress,
  },
  {
    name: 'gone-for-long',
    promise:
      'the subnet of a host that is gone for long is free, and its former holder takes another one',
    nodesMin: 5,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    timing: { reclaimMs: 60_000, tenureMs: 20_000 },
    play: goneForLong,
  },
  {
    name: 'leases-outlive-a-partition',
    promise: 'containers keep the addresses that they had on both sides of a partition',
    nodesMin: 4,
    seeds: (nodes) => [0, nodes >> 1],
    pool: defaultScenarioPool,
    play: leasesOutlive,
  },
]

const minority = (swarm: SimulatedCluster): SimulatedHost[] => {
  const most = Math.max(1, (swarm.hosts.length - 1) >> 1)
  return swarm.world.random.sample(swarm.hosts, swarm.world.random.below(most) + 1)
}

function hostsDie(swarm: SimulatedCluster): void {
  swarm.start(swarm.hosts, 500)
  swarm.settle('before')
  swarm.referee.rest(10_000)
  const [one] = swarm.world.random.sample(swarm.hosts, 1)
  if (!one) return
  swarm.powerOff(one)
  swarm.settle('one without power', oneMs)
  swarm.powerOn(one)
  swarm.settle('its power again', soonMs)
  swarm.referee.rest(30_000)
  const dead = minority(swarm)
  const held = dead.map((host) => swarm.subnetOf(host))
  for (const host of dead) swarm.powerOff(host)
  swarm.settle('without power', swarm.hosts.length > 32 ? manyMs : soonMs)
  swarm.referee.stayQuiet('without power')
  for (const host of dead) swarm.powerOn(host)
  swarm.settle('power again', soonMs)
  swarm.referee.stayQuiet('power again')
  swarm.expect(
    held.join() === dead.map((host) => swarm.subnetOf(host)).join(),
    'all have what they had',
  )
}

function freeze(swarm: SimulatedCluster): void {
  swarm.start(swarm.hosts, 500)
  swarm.settle('before')
  swarm.world.runFor(10_000)
  const writes = () => swarm.hosts.map(({ kernel }) => kernel.writes).join(' ')
  const before = writes()
  const frozen = minority(swarm)
  for (const host of frozen) host.freeze()
  swarm.world.runFor(60_000)
  for (const host of frozen) host.thaw()
  swarm.settle('thawed', soonMs)
  swarm.referee.stayQuiet('thawed')
  swarm.expect(writes() === before, `no route flaps: kernel writes ${before}, then ${writes()}`)
}

function setUpAnew(swarm: SimulatedCluster): void {
  swarm.start(swarm.hosts, 500)
  swarm.settle('before')
  let host = swarm.host(swarm.hosts.length - 1)
  for (let round = 1; round <= 3; round += 1) {
    host = swarm.setUpAnew(host)
    swarm.settle(`set up anew, time ${round}`, 60_000)
    // Wait until each host has exactly one route per peer. The reinstalled host's old subnet keeps an extra route
    // until its old identity is evicted.
    const isOne = () =>
      swarm.running.every((each) => ownedRoutesOf(each).length === swarm.running.length - 1)
    swarm.world.runUntil(isOne, { withinMs: 120_000, everyMs: 500 })
    swarm.expect(isOne(), `one subnet for each host, after ${round} times`)
  }
  swarm.settle('after')
  swarm.referee.stayQuiet('after')
}

/**
 * Removes some hosts' addresses, and then reinstalls those hosts. The cluster must detect that their old identities
 * are gone, even though it has no address to dial.
 */
function setUpAnewWithoutAddress(swarm: SimulatedCluster): void {
  swarm.start(swarm.hosts, 500)
  swarm.settle('before')
  swarm.world.runFor(10_000)
  for (const host of [swarm.host(0), swarm.host(swarm.hosts.length - 1)]) {
    host.kernel.setLink('eth0', 'down')
    swarm.world.runFor(3_000)
    swarm.setUpAnew(host)
    swarm.settle(`${host.name} is set up anew`, 60_000)
  }
  swarm.world.runFor(180_000)
  swarm.referee.stayQuiet('after')
}

function goneForLong(swarm: SimulatedCluster): void {
  const [newcomer, ...others] = [...swarm.hosts].reverse()
  const [gone] = others
  if (!newcomer || !gone) return
  swarm.start(others, 500)
  swarm.settle('before')
  const held = swarm.subnetOf(gone)
  swarm.powerOff(gone)
  swarm.settle('gone', soonMs)
  swarm.world.runFor(50_000)
  swarm.settle('still its own')
  swarm.world.runFor(60_000)
  swarm.settle('reclaimed')
  swarm.referee.stayQuiet('reclaimed')
  swarm.start([newcomer], 0)
  swarm.settle('newcomer')
  const taken = swarm.subnetOf(newcomer)
  swarm.expect(taken === held, `the newcomer takes ${held}, has ${taken}`, newcomer.name)
  swarm.powerOn(gone)
  swarm.settle('back')
  swarm.expect(swarm.subnetOf(newcomer) === held, `the newcomer keeps ${held}`, newcomer.name)
  swarm.referee.stayQuiet('back')
}

/**
 * Starts a cluster as two disconnected halves, and then connects them. By that time, both halves have claimed the same
 * subnets and run containers in them.
 */
function leasesOutlive(swarm: SimulatedCluster): void {
  const { random } = swarm.world
  const middle = swarm.hosts.length >> 1
  swarm.partition([swarm.hosts.slice(0, middle), swarm.hosts.slice(middle)])
  swarm.start(swarm.hosts, 500)
  swarm.settle('apart', 180_000)
  for (const host of swarm.hosts) swarm.allocate(host, random.below(40))
  // Lease the same address on both sides of the partition, to cause a conflict when the partition heals.
  const doubled = addressOf('172.16.3.254')
  const holders = swarm.hosts.filter((host) => swarm.subnetOf(host) === '172.16.0.0/22')
  for (const host of holders) swarm.allocateAt(host, doubled)
  swarm.heal()
  // Crash hosts soon after the partition heals, before they have stored the records from the other side. They then
  // restart and grant addresses without knowing which addresses the other side uses.
  swarm.world.runFor(random.between(300, 2_500))
  const killed = random.sample(swarm.hosts, swarm.hosts.length >> 1)
  for (const host of killed) swarm.crash(host)
  swarm.start(killed, 200)
  swarm.world.runFor(400)
  for (const host of killed) swarm.tryAllocate(host)
  swarm.settle('joined')
  swarm.referee.stayQuiet('joined')
  const lost = holders.filter(({ agent }) =>
    agent
      ?.view()
      .kept.some(({ lease, lostTo }) => lostTo !== '' && lease.address.text === doubled.text),
  )
  swarm.expect(
    holders.length === 2 && lost.length === 1,
    `${lost.length} of ${holders.length} say that ${doubled.text} is lost`,
  )
  for (const host of swarm.hosts) swarm.allocate(host, 5)
  swarm.settle('more containers')
  const victims = random.sample(swarm.hosts, 2)
  for (const host of victims) swarm.crash(host)
  swarm.start(victims, 500)
  swarm.settle('agents killed', soonMs)
  const dead = random.sample(swarm.hosts, 1)
  for (const host of dead) swarm.powerOff(host)
  swarm.settle('a host without power', soonMs)
  for (const host of dead) swarm.powerOn(host)
  swarm.settle('power again', soonMs)
  for (const host of swarm.hosts) {
    const old = host.agent?.view().kept.map(({ lease }) => lease) ?? []
    swarm.release(host, old)
    swarm.allocate(host, 3)
  }
  swarm.settle('the old containers are gone')
  const isOver = ({ agent }: SimulatedHost) => agent?.view().own.kept.length === 0
  swarm.expect(swarm.hosts.every(isOver), 'nobody keeps anything')
  const owned = new Set(swarm.hosts.map((host) => ownedRoutesOf(host).length))
  swarm.expect(owned.size === 1 && owned.has(swarm.hosts.length - 1), 'one route for each subnet')
  swarm.referee.stayQuiet('the old containers are gone')
}
