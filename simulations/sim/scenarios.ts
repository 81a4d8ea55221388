/**
 * Lists all scenarios and defines the basic ones. Each has its own assertions, in addition to the invariants that are
 * always checked.
 */

import type { Pool } from '../../src/core/ip/pool.ts'
import type { KernelRoute } from '../../src/core/kernel/route.ts'
import { insiderAttacks } from '../insider/record-attacks.ts'
import { parseAddressOrThrow, parsePrefixOrThrow } from '../parse-or-throw.ts'
import type { SimulatedCluster } from './cluster.ts'
import { enduranceScenarios } from './endurance-scenarios.ts'
import type { SimulatedHost } from './host.ts'
import { hostChangeScenarios } from './host-change-scenarios.ts'
import { hostFailureScenarios } from './host-failure-scenarios.ts'
import { routerScenarios } from './router-scenarios.ts'
import { defaultScenarioPool, firstHostAsSeed, ownedRoutesOf, type Scenario } from './scenario.ts'
import { natSiteScenarios } from './sites.ts'

/**
 * Returns a pool that is too small for the cluster. Its subnet count is the largest power of two below the number of
 * hosts.
 */
const undersizedPool = (nodes: number): Pool => {
  const bits = Math.ceil(Math.log2(nodes)) - 1
  return { prefix: parsePrefixOrThrow(`172.16.0.0/${22 - bits}`), subnetLength: 22 }
}

export const scenarios: readonly Scenario[] = [
  {
    name: 'cold-start',
    guarantee: 'all start at once and end with distinct subnets',
    nodesMin: 1,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    run: coldStart,
  },
  {
    name: 'join-two-halves',
    guarantee: 'two halves that never met, with the same subnets confirmed, are joined',
    nodesMin: 4,
    seeds: (nodes) => [0, nodes >> 1],
    pool: defaultScenarioPool,
    run: joinTwoHalves,
  },
  {
    name: 'partition-and-heal',
    guarantee: 'both sides of a partition go on, take newcomers, and agree again',
    nodesMin: 6,
    seeds: () => [0, 1],
    pool: defaultScenarioPool,
    run: partitionAndHeal,
  },
  {
    name: 'crash-restart',
    guarantee: 'agents killed at any moment come back with their subnet, and no route flaps',
    nodesMin: 3,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    run: crashRestart,
  },
  {
    name: 'leave-and-rejoin',
    guarantee: 'a leave frees the subnet for the next who joins',
    nodesMin: 4,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    run: leaveAndRejoin,
  },
  {
    name: 'full-pool',
    guarantee: 'who finds no subnet says so and takes the first that frees',
    nodesMin: 3,
    seeds: firstHostAsSeed,
    pool: undersizedPool,
    run: fullPool,
  },
  {
    name: 'aliens',
    guarantee: 'alien routes stay as they are, and are claimed by nobody',
    nodesMin: 3,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    run: aliens,
  },
  {
    name: 'evict',
    guarantee: 'what an evicted node held is freed, and never returns to it',
    nodesMin: 4,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    run: evict,
  },
  {
    name: 'insider',
    guarantee: 'a member that says whatever it wants takes nothing from anybody',
    nodesMin: 5,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    timing: { tenureMs: 20_000 },
    run: runInsiderAttacks,
  },
  {
    name: 'kernel-faults',
    guarantee: 'writes that fail, drift, flapping links and lost notifications are repaired',
    nodesMin: 3,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    // Use a short resync interval, because agents retry failed route writes when they resync with the kernel.
    timing: { resyncMs: 20_000 },
    run: kernelFaults,
  },
  ...hostFailureScenarios,
  ...hostChangeScenarios,
  ...enduranceScenarios,
  ...routerScenarios,
  ...natSiteScenarios,
]

function coldStart(cluster: SimulatedCluster): void {
  cluster.start(cluster.hosts, 500)
  cluster.settle('cold start')
  cluster.monitor.expectNoActivity('cold start')
}

function joinTwoHalves(cluster: SimulatedCluster): void {
  const middle = cluster.hosts.length >> 1
  const halves = [cluster.hosts.slice(0, middle), cluster.hosts.slice(middle)]
  cluster.partition(halves)
  cluster.start(cluster.hosts, 500)
  cluster.settle('apart', 180_000)
  const [first, second] = [cluster.host(0), cluster.host(middle)].map((host) =>
    cluster.subnetOf(host),
  )
  cluster.expect(
    halves.every((half) => subnetsOf(cluster, half).has('172.16.0.0/22')),
    `both halves have 172.16.0.0/22, their first hosts have ${first} and ${second}`,
  )
  cluster.heal()
  cluster.settle('joined')
  cluster.monitor.expectNoActivity('joined')
}

function partitionAndHeal(cluster: SimulatedCluster): void {
  const [a, b, newcomerA, newcomerB, ...others] = cluster.hosts
  if (!a || !b || !newcomerA || !newcomerB) return
  cluster.start([a, b, ...others], 500)
  cluster.settle('before')
  const shuffled = cluster.world.random.shuffled(others)
  const middle = cluster.world.random.below(shuffled.length + 1)
  cluster.partition([
    [a, newcomerA, ...shuffled.slice(0, middle)],
    [b, newcomerB, ...shuffled.slice(middle)],
  ])
  cluster.start([newcomerA, newcomerB], 2_000)
  cluster.settle('split')
  cluster.expect(
    cluster.subnetOf(newcomerA) === cluster.subnetOf(newcomerB),
    'the newcomers of both sides have one subnet',
  )
  cluster.heal()
  cluster.settle('healed')
  cluster.monitor.expectNoActivity('healed')
}

function crashRestart(cluster: SimulatedCluster): void {
  const { random } = cluster.world
  cluster.start(cluster.hosts, 500)
  // Crash agents while they are joining and claiming subnets. The timing is random, so that a crash can hit any stage
  // of a disk write.
  for (let round = 0; round < cluster.hosts.length; round += 1) {
    cluster.world.runFor(random.between(0, 3_000 / cluster.hosts.length))
    const victim = cluster.host(random.below(cluster.hosts.length))
    if (!victim.isRunning) continue
    cluster.crash(victim)
    cluster.start([victim], random.between(0, 2_000))
  }
  cluster.settle('crashes while starting')
  cluster.monitor.expectNoActivity('crashes while starting')

  const victims = random.sample(cluster.hosts, Math.ceil(cluster.hosts.length / 3))
  const subnets = victims.map((victim) => cluster.subnetOf(victim))
  const writes = () => cluster.hosts.map(({ kernel }) => kernel.routeWrites).join(' ')
  const before = writes()
  for (const victim of victims) cluster.crash(victim)
  cluster.world.runFor(8_000)
  cluster.start(victims, 500)
  cluster.settle('crashes when settled')
  cluster.monitor.expectNoActivity('crashes when settled')
  cluster.expect(writes() === before, `no route flaps: kernel writes ${before}, then ${writes()}`)
  victims.forEach((victim, index) => {
    const subnet = cluster.subnetOf(victim)
    cluster.expect(subnet === subnets[index], `kept ${subnets[index]}, has ${subnet}`, victim.name)
  })
}

function leaveAndRejoin(cluster: SimulatedCluster): void {
  const [newcomer, ...others] = [...cluster.hosts].reverse()
  const leaver = others[others.length >> 1]
  if (!newcomer || !leaver) return
  cluster.start(others, 500)
  cluster.settle('before')
  const freed = cluster.subnetOf(leaver)
  cluster.leave(leaver)
  cluster.expect(ownedRoutesOf(leaver).length === 0, 'the leaver keeps no owned route', leaver.name)
  cluster.settle('left')
  cluster.monitor.expectNoActivity('left')
  cluster.start([newcomer], 0)
  cluster.settle('newcomer')
  const taken = cluster.subnetOf(newcomer)
  cluster.expect(taken === freed, `the newcomer takes ${freed}, has ${taken}`, newcomer.name)
  cluster.start([leaver], 0)
  cluster.settle('rejoined')
  cluster.monitor.expectNoActivity('rejoined')
}

function fullPool(cluster: SimulatedCluster): void {
  cluster.start(cluster.hosts, 500)
  cluster.settle('full')
  cluster.monitor.expectNoActivity('full')
  const waiting = cluster.hosts.filter((host) => cluster.subnetOf(host) === undefined)
  for (const host of waiting) {
    const codes = host.agent?.view().problems.map(({ code }) => code) ?? []
    cluster.expect(codes.includes('pool-full'), `says ${codes.join(', ') || 'nothing'}`, host.name)
  }
  const leaver = cluster.hosts.find((host) => cluster.subnetOf(host) !== undefined)
  if (!leaver) return
  const freed = cluster.subnetOf(leaver)
  cluster.leave(leaver)
  cluster.settle('one freed')
  cluster.expect(
    subnetsOf(cluster, waiting).has(freed ?? ''),
    `one of those who waited has ${freed}`,
  )
  cluster.monitor.expectNoActivity('one freed')
}

function aliens(cluster: SimulatedCluster): void {
  const [first, second, third] = cluster.hosts
  if (!first || !second || !third) return
  const router = parseAddressOrThrow('192.168.255.254')
  const via = (text: string): Omit<KernelRoute, 'owned'> => ({
    prefix: parsePrefixOrThrow(text),
    metric: 0,
    target: { type: 'via', nextHop: router, ifindex: 2 },
  })
  // Add routes of other programs that cover the whole pool. They must not stop any subnet from being claimed.
  for (const host of cluster.hosts) cluster.addAlienRoute(host, via('0.0.0.0/0'))
  cluster.addAlienRoute(second, via('172.16.0.0/12'))
  // Give one host a route to a local network that overlaps the pool's lowest subnet. No host may then claim that
  // subnet.
  cluster.addAlienRoute(first, via('172.16.0.0/22'))
  cluster.addAlienRoute(first, {
    ...via('172.17.0.0/16'),
    target: { type: 'other', ifindex: 2, text: '' },
  })
  cluster.start(cluster.hosts, 500)
  cluster.settle('claimed round the aliens')
  for (const host of cluster.hosts) {
    const subnet = cluster.subnetOf(host)
    cluster.expect(subnet !== '172.16.0.0/22', 'claims no local network of another', host.name)
  }
  cluster.monitor.expectNoActivity('claimed round the aliens')

  // Simulate another program replacing one of the agent's routes. The agent must leave the foreign route alone, and
  // restore its own once the foreign route is gone.
  const subnet = cluster.subnetOf(third)
  if (!subnet) return
  cluster.addAlienRoute(second, via(subnet))
  cluster.settle('alien in the way')
  cluster.monitor.expectNoActivity('alien in the way')
  cluster.removeAlienRoute(second, via(subnet))
  cluster.settle('alien gone')
  cluster.monitor.expectNoActivity('alien gone')
}

function evict(cluster: SimulatedCluster): void {
  const [newcomer, ...others] = [...cluster.hosts].reverse()
  const victim = others[0]
  const author = others[1]
  if (!newcomer || !victim || !author) return
  cluster.start(others, 500)
  cluster.settle('before')
  const held = cluster.subnetOf(victim)
  cluster.crash(victim)
  cluster.world.runFor(5_000)
  cluster.command(author, { type: 'evict', node: victim.name })
  cluster.settle('evicted')
  cluster.monitor.expectNoActivity('evicted')
  cluster.start([newcomer], 0)
  cluster.settle('newcomer')
  const taken = cluster.subnetOf(newcomer)
  cluster.expect(taken === held, `the newcomer takes ${held}, has ${taken}`, newcomer.name)
  cluster.start([victim], 0)
  cluster.settle('back')
  cluster.expect(cluster.subnetOf(newcomer) === held, `the newcomer keeps ${held}`, newcomer.name)
  cluster.monitor.expectNoActivity('back')
}

/**
 * Runs every attack of a malicious member, in random order. For some attacks, one host is stopped beforehand and
 * restarted afterwards.
 */
function runInsiderAttacks(cluster: SimulatedCluster): void {
  const { random } = cluster.world
  const [newcomer, ...hosts] = [...cluster.hosts].reverse()
  if (!newcomer) return
  cluster.start(hosts, 500)
  cluster.settle('before')
  for (const host of hosts) cluster.allocate(host, 6)
  cluster.world.runFor(25_000)
  const member = cluster.addCompromisedMember()
  cluster.world.runFor(2_000)
  for (const [name, publish] of random.shuffled(Object.entries(insiderAttacks))) {
    const victims = random.shuffled(hosts)
    const published = victims.flatMap((host) => cluster.ownEntryOf(host) ?? [])
    const last = victims.at(-1)
    const absent = random.chance(0.5) ? last : undefined
    const previousSubnet = last && cluster.subnetOf(last)
    if (absent) {
      cluster.crash(absent)
      cluster.world.runFor(5_000)
    }
    member.publish(publish, published)
    // Wait only 8 s if a host is down (`absent`), because after a long outage any member would be allowed to evict the
    // host.
    cluster.monitor.expectStableSubnets(name, absent ? 8_000 : 45_000)
    if (!absent) continue
    cluster.start([absent], 0)
    cluster.world.runFor(5_000)
    cluster.expect(
      cluster.subnetOf(absent) === previousSubnet,
      `comes back to ${previousSubnet} after ${name}`,
      absent.name,
    )
    cluster.monitor.expectStableSubnets(`${name}, and a host back`, 45_000)
  }
  cluster.start([newcomer], 0)
  const roots = () => new Set(cluster.hosts.map(({ agent }) => agent?.view().root))
  cluster.world.runUntil(() => roots().size === 1, { withinMs: 60_000, everyMs: 500 })
  cluster.expect(roots().size === 1, 'a newcomer comes to the same map', newcomer.name)
}

function kernelFaults(cluster: SimulatedCluster): void {
  const { random } = cluster.world
  for (const host of cluster.hosts) host.kernel.failWrites(random.below(4))
  cluster.start(cluster.hosts, 500)
  cluster.settle('failing writes')
  cluster.monitor.expectNoActivity('failing writes')
  for (const host of random.sample(cluster.hosts, 5)) {
    const [route, other] = ownedRoutesOf(host)
    if (route) host.kernel.removeRoute(route)
    if (other) host.kernel.putRoute({ ...other, target: { type: 'unreachable' } })
  }
  cluster.settle('drift', 2_000)
  for (const host of random.sample(cluster.hosts, 3)) {
    host.kernel.setLink('eth0', 'down')
    cluster.world.after(random.between(1, 3_000), () => host.kernel.setLink('eth0', 'up'))
  }
  cluster.world.runFor(4_000)
  cluster.settle('links up again', 10_000)
  for (const host of random.sample(cluster.hosts, 3)) {
    for (const route of ownedRoutesOf(host).slice(0, 2)) host.kernel.removeRoute(route)
    host.kernel.removeLink('starling0')
    host.kernel.simulateOverrun('simulated')
  }
  cluster.settle('lost notifications', 5_000)
  cluster.monitor.expectNoActivity('lost notifications')
}

const subnetsOf = (
  cluster: SimulatedCluster,
  hosts: readonly SimulatedHost[],
): Set<string | undefined> => new Set(hosts.map((host) => cluster.subnetOf(host)))
