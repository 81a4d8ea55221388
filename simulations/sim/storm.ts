/**
 * Defines storms: scenarios of random, overlapping faults that are drawn in advance from a seed. After all faults are
 * repaired, the cluster must converge and pass every check.
 */

import type { Millis } from '../../src/core/step/rng.ts'
import type { SimulatedCluster } from './cluster.ts'
import { faults } from './faults.ts'
import { compareWithFreshCluster } from './fresh-cluster.ts'
import type { SimulatedHost } from './host.ts'
import { Random } from './random.ts'
import { defaultScenarioPool, firstHostAsSeed, type Scenario } from './scenario.ts'
import {
  natSiteFaults,
  placeHostsBehindOneRouter,
  spreadHostsOverNatSites,
  startCheckingForPlaintextLeaks,
} from './sites.ts'
import { faultsThatMoveHosts, networkFaults } from './travels.ts'
import { randomUnderlayConditions } from './underlay.ts'

const allFaults = { ...faults, ...natSiteFaults, ...networkFaults, ...faultsThatMoveHosts }

/**
 * One scheduled fault. It does not depend on the cluster size or on other faults, so a failing run can be retried with
 * fewer hosts or faults.
 */
export interface RandomFault {
  readonly name: keyof typeof allFaults
  readonly atMs: Millis
  readonly forMs: Millis
  /**
   * Random numbers in [0, 1). `which` selects the first affected host, and `share` determines how many are affected.
   */
  readonly which: number
  readonly share: number
}

const stormMs = 60_000
const faultMsMax = 30_000
/** The time limit for converging after the last fault is repaired. */
const mendedMs = 60_000
/**
 * After a node leaves or is evicted, other nodes may still report it as failed. They withdraw those reports within
 * this time.
 */
export const failureReportExpiryMs = 180_000

/** Faults of an agent, its disk or its helper programs. None of them may interrupt traffic. */
const harmless =
  /^(crash|freeze|slow-|hung-|full-|failing-|clock-|mass-|overrun|upgrade|restored-|containers)/

/** True if the run for this random seed puts most hosts behind NAT and makes all hosts require encryption. */
export const faultStormUsesNat = (seed: number): boolean => seed % 13 >= 10

/**
 * Generates a random list of faults from `seed`. Network faults get a draw of their own. There are few kinds of them,
 * so a single draw from all kinds would rarely pick one.
 */
export function pickRandomFaults(seed: number): RandomFault[] {
  const random = new Random(seed).fork()
  const draw = (kinds: object, count: number): RandomFault[] => {
    const names = Object.keys(kinds) as RandomFault['name'][]
    return Array.from({ length: count }, () => ({
      name: names[random.below(names.length)] ?? 'crash',
      atMs: random.between(0, stormMs),
      forMs: random.between(100, faultMsMax),
      which: random.next(),
      share: random.next() ** 2,
    })).sort(byTime)
  }
  return faultStormUsesNat(seed)
    ? [
        ...draw({ ...faults, ...natSiteFaults }, 1 + random.below(12)),
        ...draw({ ...networkFaults, ...faultsThatMoveHosts }, 1 + random.below(4)),
      ]
    : [...draw(faults, 1 + random.below(12)), ...draw(networkFaults, random.below(3))]
}

const byTime = (a: RandomFault, b: RandomFault): number => a.atMs - b.atMs

/**
 * Hooks for what the operator does in each phase of a storm (a run of random faults). The object is created before the
 * hosts start.
 */
export interface FaultStormHooks {
  duringHarmlessFaults(): void
  duringAllFaults(): void
  afterFaults(): void
  /** Called after the cluster has recovered. */
  atEnd(): void
}

/** Creates the scenario of random faults for a seed. `only` restricts it to the faults with these indexes. */
export const faultStormScenario = (
  seed: number,
  only?: ReadonlySet<number>,
  storyOf?: (swarm: SimulatedCluster) => FaultStormHooks,
): Scenario => ({
  name: 'storm',
  promise: 'whatever happens together, all is right once it is over',
  nodesMin: 3,
  seeds: firstHostAsSeed,
  pool: defaultScenarioPool,
  isSigned: seed % 4 === 1,
  ...(only && { chosenBy: `--scenario storm --only ${[...only].join()}` }),
  timing: {
    displacedMs: 5_000,
    tenureMs: 10_000,
    resyncMs: 20_000,
    // A third of the runs use short timeouts, so that absent hosts are evicted and forgotten before they return.
    ...(seed % 3 === 0 && { tenureMs: 3_000, reclaimMs: 6_000, tombstoneMs: 18_000 }),
  },
  play: (swarm) => {
    if (faultStormUsesNat(seed) && seed % 5 === 1) placeHostsBehindOneRouter(swarm)
    else if (faultStormUsesNat(seed)) spreadHostsOverNatSites(swarm, 13 - (seed % 13))
    else if (seed % 7 < 2) roughen(swarm)
    play(
      swarm,
      faultStormUsesNat(seed) ? 1 : 1 + ((seed % 5) % 3),
      pickRandomFaults(seed)
        .filter((_, place) => only === undefined || only.has(place))
        .sort(byTime),
      storyOf?.(swarm),
    )
  },
})

/** Gives about half of the hosts adverse network conditions, which are never repaired. */
function roughen(swarm: SimulatedCluster): void {
  const { random } = swarm.world
  swarm.isRough = true
  swarm.acceptsDetours = true
  for (const { kernel } of swarm.hosts)
    if (random.chance(0.5)) kernel.conditions = randomUnderlayConditions(random)
}

/**
 * Spreads the hosts over `lans` LANs, then injects the faults in two passes. The first pass injects only the faults
 * that should be harmless to traffic, and checks that traffic keeps flowing. The second pass injects all faults.
 */
function play(
  swarm: SimulatedCluster,
  lans: number,
  drawn: readonly RandomFault[],
  story?: FaultStormHooks,
): void {
  const { world } = swarm
  for (const [index, host] of swarm.hosts.entries()) {
    if (index % lans > 0) swarm.readdress(host, index % lans)
  }
  swarm.start(swarm.hosts, 500)
  swarm.settle('before')
  // Half of the runs start with containers, whose addresses and names must survive the faults.
  if (world.random.chance(0.5)) for (const host of swarm.hosts) swarm.tryAllocate(host)
  world.runFor(5_000)
  if (swarm.host(0).encryption) startCheckingForPlaintextLeaks(swarm)
  swarm.referee.keepTraffic(() => {
    const endsAt = world.now + stormMs + faultMsMax
    story?.duringHarmlessFaults()
    injectFaults(
      swarm,
      drawn.filter(({ name }) => harmless.test(name)),
    )
    world.runFor(faultMsMax)
    if (story) world.runFor(Math.max(0, endsAt - world.now))
    swarm.settle('after the harmless faults', mendedMs)
  })
  story?.duringAllFaults()
  injectFaults(swarm, drawn)
  story?.afterFaults()
  world.after(mendedMs / 2, () => evictRevived(swarm))
  swarm.settle('after the storm', mendedMs)
  // Allow time for replaced nodes to be evicted, and for their peers to stop reporting them as failed.
  world.runFor(failureReportExpiryMs)
  story?.atEnd()
  swarm.settle('calm', mendedMs)
  swarm.referee.keepTraffic(() => swarm.referee.stayQuiet('calm'))
  swarm.violations.push(...compareWithFreshCluster(swarm))
}

/**
 * Acts as an operator who evicts removed nodes that have reappeared. A removed node reappears when a long-isolated
 * host reconnects and spreads the node's old record.
 *
 * Automatic eviction is not enough, because it requires a majority of all nodes to be alive. An attacker's fake nodes
 * can inflate the total and prevent that majority.
 */
function evictRevived(swarm: SimulatedCluster): void {
  const seed = swarm.host(0)
  const ledger = swarm.referee.ledgers.of(0)
  for (const problem of seed.agent?.view().problems ?? []) {
    if (problem.code !== 'reclaim-held') continue
    for (const node of problem.nodes)
      if (ledger.get(node)?.body.kind === 'tombstone') seed.command({ type: 'evict', node })
  }
}

function injectFaults(swarm: SimulatedCluster, drawn: readonly RandomFault[]): void {
  const { world } = swarm
  const from = world.now
  const fixes: { readonly at: Millis; readonly mend: () => void }[] = []
  for (const fault of drawn) {
    repairDueFaults(swarm, fixes, from + fault.atMs)
    world.trace.add(`${world.now} ${formatRandomFault(fault)}`)
    swarm.mark(fault.name)
    const fix = allFaults[fault.name](swarm, hostsOf(swarm, fault))
    fixes.push({ at: world.now + fault.forMs, mend: fix })
  }
  repairDueFaults(swarm, fixes, Number.POSITIVE_INFINITY)
}

/** Runs the simulation up to `until`, and repairs each fault when its time is up. */
function repairDueFaults(
  { world }: SimulatedCluster,
  fixes: { readonly at: Millis; readonly mend: () => void }[],
  until: Millis,
): void {
  for (;;) {
    fixes.sort((a, b) => a.at - b.at)
    const [next] = fixes
    if (!next || next.at > until) break
    fixes.shift()
    world.runFor(Math.max(0, next.at - world.now))
    next.mend()
  }
  if (Number.isFinite(until)) world.runFor(Math.max(0, until - world.now))
}

export const formatRandomFault = ({ name, atMs, forMs }: RandomFault): string =>
  `${name} at ${(atMs / 1_000).toFixed(1)} s for ${(forMs / 1_000).toFixed(1)} s`

function hostsOf({ hosts }: SimulatedCluster, { which, share }: RandomFault): SimulatedHost[] {
  const count = Math.max(1, Math.floor(share * hosts.length * 0.8))
  const first = Math.floor(which * hosts.length)
  return Array.from({ length: count }, (_, step) => hosts[(first + step) % hosts.length]).filter(
    (host) => host !== undefined,
  )
}
