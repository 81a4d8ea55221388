/**
 * Defines storms: scenarios of random, overlapping faults that are drawn in advance from a seed. After all faults are
 * repaired, the cluster must converge and pass every check.
 */

import type { Millis } from '../../src/core/step/rng.ts'
import type { SimulatedCluster } from './cluster.ts'
import { simulatedFaultInjectors } from './faults.ts'
import { compareWithFreshCluster } from './fresh-cluster.ts'
import type { SimulatedHost } from './host.ts'
import { faultsThatMoveHosts, networkFaultInjectors } from './network-faults.ts'
import { Random } from './random.ts'
import { defaultScenarioPool, firstHostAsSeed, type Scenario } from './scenario.ts'
import {
  natSiteFaultInjectors,
  placeHostsBehindOneRouter,
  spreadHostsOverNatSites,
  startCheckingForPlaintextLeaks,
} from './sites.ts'
import { randomUnderlayConditions } from './underlay.ts'

const allFaults = {
  ...simulatedFaultInjectors,
  ...natSiteFaultInjectors,
  ...networkFaultInjectors,
  ...faultsThatMoveHosts,
}

/**
 * One scheduled fault. It does not depend on the cluster size or on other faults, so a failing run can be retried with
 * fewer hosts or faults.
 */
export interface RandomFault {
  readonly name: keyof typeof allFaults
  readonly atMs: Millis
  readonly durationMs: Millis
  /**
   * Random numbers in [0, 1). `firstHostPosition` selects the first affected host, and `affectedFraction` determines
   * how many are affected.
   */
  readonly firstHostPosition: number
  readonly affectedFraction: number
}

const stormMs = 60_000
const faultMsMax = 30_000
/** The time limit for converging after the last fault is repaired. */
const recoveryTimeoutMs = 60_000
/**
 * After a node leaves or is evicted, other nodes may still report it as failed. They withdraw those reports within
 * this time.
 */
export const failureReportExpiryMs = 180_000

/** Faults of an agent, its disk or its helper programs. None of them may interrupt traffic. */
const harmlessFaultPattern =
  /^(crash|freeze|slow-|hung-|full-|failing-|clock-|mass-|overrun|upgrade|restored-|containers)/

/** True if the run for this random seed puts most hosts behind NAT and makes all hosts require encryption. */
export const isNatEnabledForRandomSeed = (seed: number): boolean => seed % 13 >= 10

/**
 * Generates a random list of faults from `seed`. Network faults are drawn separately, because they are so few that
 * they would rarely be picked otherwise.
 */
export function pickRandomFaults(seed: number): RandomFault[] {
  const random = new Random(seed).fork()
  const draw = (kinds: object, count: number): RandomFault[] => {
    const names = Object.keys(kinds) as RandomFault['name'][]
    return Array.from({ length: count }, () => ({
      name: names[random.below(names.length)] ?? 'crash',
      atMs: random.between(0, stormMs),
      durationMs: random.between(100, faultMsMax),
      firstHostPosition: random.next(),
      affectedFraction: random.next() ** 2,
    })).sort(byTime)
  }
  return isNatEnabledForRandomSeed(seed)
    ? [
        ...draw({ ...simulatedFaultInjectors, ...natSiteFaultInjectors }, 1 + random.below(12)),
        ...draw({ ...networkFaultInjectors, ...faultsThatMoveHosts }, 1 + random.below(4)),
      ]
    : [
        ...draw(simulatedFaultInjectors, 1 + random.below(12)),
        ...draw(networkFaultInjectors, random.below(3)),
      ]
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
  afterRecovery(): void
}

/** Creates the scenario of random faults for a seed. `faultIndexes` restricts it to the faults with these indexes. */
export const faultStormScenario = (
  seed: number,
  faultIndexes?: ReadonlySet<number>,
  createHooks?: (cluster: SimulatedCluster) => FaultStormHooks,
): Scenario => ({
  name: 'storm',
  guarantee: 'whatever happens together, all is right once it is over',
  nodesMin: 3,
  seeds: firstHostAsSeed,
  pool: defaultScenarioPool,
  requiresCertificates: seed % 4 === 1,
  ...(faultIndexes && { selectionFlags: `--scenario storm --only ${[...faultIndexes].join()}` }),
  timing: {
    displacedMs: 5_000,
    tenureMs: 10_000,
    resyncMs: 20_000,
    // A third of the runs use short timeouts, so that absent hosts are evicted and forgotten before they return.
    ...(seed % 3 === 0 && { tenureMs: 3_000, reclaimMs: 6_000, tombstoneMs: 18_000 }),
  },
  run: (cluster) => {
    if (isNatEnabledForRandomSeed(seed) && seed % 5 === 1) placeHostsBehindOneRouter(cluster)
    else if (isNatEnabledForRandomSeed(seed)) spreadHostsOverNatSites(cluster, 13 - (seed % 13))
    else if (seed % 7 < 2) degradeUnderlay(cluster)
    runStorm(
      cluster,
      isNatEnabledForRandomSeed(seed) ? 1 : 1 + ((seed % 5) % 3),
      pickRandomFaults(seed)
        .filter((_, place) => faultIndexes === undefined || faultIndexes.has(place))
        .sort(byTime),
      createHooks?.(cluster),
    )
  },
})

/** Gives about half of the hosts adverse network conditions, which are never repaired. */
function degradeUnderlay(cluster: SimulatedCluster): void {
  const { random } = cluster.world
  cluster.hasBlockedPaths = true
  cluster.acceptsDetours = true
  for (const { kernel } of cluster.hosts)
    if (random.chance(0.5)) kernel.conditions = randomUnderlayConditions(random)
}

/**
 * Spreads the hosts over `lanCount` LANs, then injects the faults in two passes. The first pass injects only the faults
 * that should be harmless to traffic, and checks that traffic keeps flowing. The second pass injects all faults.
 */
function runStorm(
  cluster: SimulatedCluster,
  lanCount: number,
  scheduledFaults: readonly RandomFault[],
  hooks?: FaultStormHooks,
): void {
  const { world } = cluster
  for (const [index, host] of cluster.hosts.entries()) {
    if (index % lanCount > 0) cluster.assignNewAddresses(host, index % lanCount)
  }
  cluster.start(cluster.hosts, 500)
  cluster.settle('before')
  // Half of the runs start with containers, whose addresses and names must survive the faults.
  if (world.random.chance(0.5))
    for (const host of cluster.hosts) cluster.allocateWithoutWaiting(host)
  world.runFor(5_000)
  if (cluster.host(0).encryption) startCheckingForPlaintextLeaks(cluster)
  cluster.monitor.withTrafficChecks(() => {
    const endsAt = world.now + stormMs + faultMsMax
    hooks?.duringHarmlessFaults()
    injectFaults(
      cluster,
      scheduledFaults.filter(({ name }) => harmlessFaultPattern.test(name)),
    )
    world.runFor(faultMsMax)
    if (hooks) world.runFor(Math.max(0, endsAt - world.now))
    cluster.settle('after the harmless faults', recoveryTimeoutMs)
  })
  hooks?.duringAllFaults()
  injectFaults(cluster, scheduledFaults)
  hooks?.afterFaults()
  world.after(recoveryTimeoutMs / 2, () => evictReappearedNodes(cluster))
  cluster.settle('after the storm', recoveryTimeoutMs)
  // Allow time for replaced nodes to be evicted, and for their peers to stop reporting them as failed.
  world.runFor(failureReportExpiryMs)
  hooks?.afterRecovery()
  cluster.settle('calm', recoveryTimeoutMs)
  cluster.monitor.withTrafficChecks(() => cluster.monitor.expectNoActivity('calm'))
  cluster.violations.push(...compareWithFreshCluster(cluster))
}

/**
 * Simulates an operator who evicts a removed node again, after a long-isolated host has brought back the node's old
 * record.
 *
 * Automatic eviction may never happen, because it requires a majority of the known nodes to be alive, and an
 * attacker's fake nodes count as known.
 */
function evictReappearedNodes(cluster: SimulatedCluster): void {
  const seed = cluster.host(0)
  const ledger = cluster.monitor.entryLogs.forGroup(0)
  for (const problem of seed.agent?.view().problems ?? []) {
    if (problem.code !== 'reclaim-held') continue
    for (const node of problem.nodes)
      if (ledger.get(node)?.body.kind === 'tombstone') seed.command({ type: 'evict', node })
  }
}

function injectFaults(cluster: SimulatedCluster, scheduledFaults: readonly RandomFault[]): void {
  const { world } = cluster
  const from = world.now
  const repairs: { readonly at: Millis; readonly repair: () => void }[] = []
  for (const fault of scheduledFaults) {
    repairDueFaults(cluster, repairs, from + fault.atMs)
    world.trace.add(`${world.now} ${formatRandomFault(fault)}`)
    cluster.addTimelineMark(fault.name)
    const fix = allFaults[fault.name](cluster, affectedHosts(cluster, fault))
    repairs.push({ at: world.now + fault.durationMs, repair: fix })
  }
  repairDueFaults(cluster, repairs, Number.POSITIVE_INFINITY)
}

/** Runs the simulation up to `until`, and repairs each fault when its time is up. */
function repairDueFaults(
  { world }: SimulatedCluster,
  repairs: { readonly at: Millis; readonly repair: () => void }[],
  until: Millis,
): void {
  for (;;) {
    repairs.sort((a, b) => a.at - b.at)
    const [next] = repairs
    if (!next || next.at > until) break
    repairs.shift()
    world.runFor(Math.max(0, next.at - world.now))
    next.repair()
  }
  if (Number.isFinite(until)) world.runFor(Math.max(0, until - world.now))
}

export const formatRandomFault = ({ name, atMs, durationMs }: RandomFault): string =>
  `${name} at ${(atMs / 1_000).toFixed(1)} s for ${(durationMs / 1_000).toFixed(1)} s`

function affectedHosts(
  { hosts }: SimulatedCluster,
  { firstHostPosition, affectedFraction }: RandomFault,
): SimulatedHost[] {
  const count = Math.max(1, Math.floor(affectedFraction * hosts.length * 0.8))
  const first = Math.floor(firstHostPosition * hosts.length)
  return Array.from({ length: count }, (_, step) => hosts[(first + step) % hosts.length]).filter(
    (host) => host !== undefined,
  )
}
