/**
 * Generates a run's whole fault schedule in advance. It is determined by the seed, cluster size, duration and scenario.
 */

import type { Millis } from '../../../src/core/step/rng.ts'
import type { ShrinkStep } from '../../shrink.ts'
import { Random } from '../../sim/random.ts'
import { type FaultName, type FaultTargetScope, faultDefinitionOf } from './catalogue.ts'
import type { ChaosScenario } from './scenarios.ts'

export interface ScheduledFault {
  /** The fault's number within the whole schedule, starting at 1. */
  readonly id: number
  readonly name: FaultName
  /** When the fault starts, relative to the start of its round. */
  readonly atMs: Millis
  readonly forMs: Millis
  /** The numbers of the hosts that the fault affects. For some faults, the order matters. */
  readonly hosts: readonly number[]
  /** A random number in [0, 1), from which the fault derives any further choices. */
  readonly share: number
}

/** A group of overlapping faults. After all are repaired, the cluster must recover and then stay unchanged. */
export interface FaultRound {
  /** The round's number, starting at 1. */
  readonly number: number
  readonly forMs: Millis
  readonly faults: readonly ScheduledFault[]
}

export interface ChaosSchedule {
  readonly seed: number
  readonly hosts: number
  readonly durationMs: Millis
  readonly scenario: string
  readonly isEncrypted?: true
  readonly rounds: readonly FaultRound[]
  /** The number of faults originally generated, including any that were filtered out afterwards. */
  readonly drawn: number
}

export interface ScheduleOptions {
  readonly seed: number
  readonly hosts: number
  readonly durationMs: Millis
  readonly scenario: ChaosScenario
}

const roundDurationRangeMs: readonly [Millis, Millis] = [5_000, 30_000]
/**
 * The time that the schedule reserves after each round, for recovery and for checking that routes then stay unchanged.
 */
export const recoveryPeriodMs = 12_000

/** Generates random rounds of faults until they fill `durationMs`. There is always at least one round. */
export function randomSchedule({
  seed,
  hosts,
  durationMs,
  scenario,
}: ScheduleOptions): ChaosSchedule {
  const random = new Random(seed)
  const rounds: FaultRound[] = []
  let id = 1
  for (let elapsedMs = 0; rounds.length === 0 || elapsedMs < durationMs; ) {
    const round = randomRound(rounds.length + 1, { random: random.fork(), hosts, scenario, id })
    rounds.push(round)
    id += round.faults.length
    elapsedMs += round.forMs + recoveryPeriodMs
  }
  const { name, isEncrypted } = scenario
  return {
    seed,
    hosts,
    durationMs,
    scenario: name,
    ...(isEncrypted && { isEncrypted }),
    rounds,
    drawn: id - 1,
  }
}

/** Returns the schedule with only the faults that `shouldKeep` accepts. Drops any round that has no faults left. */
export function filterSchedule(
  schedule: ChaosSchedule,
  shouldKeep: (fault: ScheduledFault, round: FaultRound) => boolean,
): ChaosSchedule {
  const rounds = schedule.rounds
    .map((round) => ({
      ...round,
      faults: round.faults.filter((fault) => shouldKeep(fault, round)),
    }))
    .filter(({ faults }) => faults.length > 0)
  return { ...schedule, rounds }
}

/** Returns the command-line options that reproduce this schedule. */
export function formatReplayArguments({
  scenario,
  hosts,
  durationMs,
  seed,
  rounds,
  drawn,
}: ChaosSchedule): string {
  const ids = rounds.flatMap(({ faults }) => faults.map(({ id }) => id))
  const only = ids.length === drawn ? '' : ` --only ${ids.join()}`
  return `--scenario ${scenario} --hosts ${hosts} --duration ${durationMs / 1_000} --seed ${seed}${only}`
}

export function formatSchedule(schedule: ChaosSchedule): string {
  const seconds = (ms: Millis) => `${(ms / 1_000).toFixed(1)} s`
  return [
    formatReplayArguments(schedule),
    ...schedule.rounds.flatMap(({ number, forMs, faults }) => [
      `round ${number}, ${seconds(forMs)}`,
      ...faults.map(
        ({ id, name, hosts, atMs, forMs: lasts }) =>
          `  #${id} ${seconds(atMs)}: ${name} of ${hosts.join(' ')} for ${seconds(lasts)}`,
      ),
    ]),
  ].join('\n')
}

function randomRound(
  number: number,
  context: {
    readonly random: Random
    readonly hosts: number
    readonly scenario: ChaosScenario
    readonly id: number
  },
): FaultRound {
  const { random, hosts, scenario } = context
  const forMs = Math.round(random.between(...roundDurationRangeMs))
  const count = 1 + random.below(scenario.faultsPerRoundMax)
  const reservedHosts = new Set<number>()
  const affectedHosts = new Set<number>()
  const drawn: Omit<ScheduledFault, 'id'>[] = []
  for (let index = 0; index < count; index += 1) {
    const [name] = random.sample(scenario.faults, 1)
    if (name === undefined) break
    const fault = randomFault(name, { random, hosts, forMs, reservedHosts, affectedHosts })
    if (fault) drawn.push(fault)
  }
  const faults = drawn
    .sort((a, b) => a.atMs - b.atMs)
    .map((fault, index) => ({ ...fault, id: context.id + index }))
  return { number, forMs, faults }
}

/** Picks a fault's timing and target hosts at random. Returns undefined if no host is available for it. */
function randomFault(
  name: FaultName,
  context: {
    readonly random: Random
    readonly hosts: number
    readonly forMs: Millis
    /** The hosts that cannot take another fault in this round. */
    readonly reservedHosts: Set<number>
    /**
     * The hosts that a fault already targets in this round. A second fault must not destroy their containers' network.
     */
    readonly affectedHosts: Set<number>
  },
): Omit<ScheduledFault, 'id'> | undefined {
  const { random, reservedHosts, affectedHosts } = context
  const kind = faultDefinitionOf(name)
  const [least, greatest] = kind.durationRangeMs
  const mostMs = Math.min(greatest, context.forMs)
  const forMs = Math.round(random.between(Math.min(least, mostMs), mostMs))
  const atMs = Math.round(random.between(0, Math.max(1, context.forMs - forMs)))
  const share = random.next()
  const numbers = random.shuffled(Array.from({ length: context.hosts }, (_, index) => index))
  const free = numbers.filter(
    (host) => !reservedHosts.has(host) && !(kind.breaksContainerNetwork && affectedHosts.has(host)),
  )
  const hosts = pickTargetHosts(kind.targetScope, free, context.hosts, share)
  if (hosts.length === 0) return undefined
  for (const host of hosts) {
    if (kind.isExclusive) reservedHosts.add(host)
    else if (kind.targetScope === 'one' || kind.targetScope === 'pair') affectedHosts.add(host)
  }
  return { name, atMs, forMs, hosts, share }
}

/** Picks a fault's target hosts from `free`. Returns an empty list if there are too few. */
function pickTargetHosts(
  scope: FaultTargetScope,
  free: readonly number[],
  hosts: number,
  share: number,
): readonly number[] {
  switch (scope) {
    case 'one':
      return free.slice(0, 1)
    case 'pair':
      return free.length < 2 ? [] : free.slice(0, 2)
    case 'minority': {
      const most = (hosts - 1) >> 1
      return free.slice(0, Math.max(1, Math.ceil(share * most)))
    }
    case 'half':
      return free.slice(0, hosts >> 1)
    case 'all':
      return free.length === hosts ? free : []
    case 'ring':
      // A ring partition needs at least four hosts. With fewer, every host is a neighbour of all the others.
      return free.length === hosts && hosts > 3 ? free : []
  }
}

export const allScheduledFaults = ({ rounds }: ChaosSchedule): readonly ScheduledFault[] =>
  rounds.flatMap(({ faults }) => faults)

export const formatFault = ({ id, name, hosts }: ScheduledFault): string =>
  `#${id} ${name} of ${hosts.join(' ')}: ${faultDefinitionOf(name).description}`

/**
 * Returns the steps to try when minimising a failing schedule. The first steps each drop a whole round, and the rest
 * each drop one fault.
 */
export function scheduleShrinkingSteps(schedule: ChaosSchedule): ShrinkStep<ChaosSchedule>[] {
  const rounds = schedule.rounds.map(({ faults }) => faults.map(({ id }) => id))
  return [...rounds, ...rounds.flat().map((id) => [id])].map((ids) => (each) => {
    const fewer = filterSchedule(each, ({ id }) => !ids.includes(id))
    const { length } = allScheduledFaults(fewer)
    return length > 0 && length < allScheduledFaults(each).length ? fewer : undefined
  })
}
