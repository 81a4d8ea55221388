/** Evaluates a chaos run from its recorded log alone. */

import type { Millis } from '../../../src/core/step/rng.ts'
import { features } from '../../../src/features/features.ts'
import { buildMessageCatalogue } from '../../../src/messages/catalogue.ts'
import { type FaultName, faultDefinitionOf, shortestRecoveryDeadlineMs } from '../plan/catalogue.ts'
import type { ChaosSchedule, ScheduledFault } from '../plan/schedule.ts'
import { type InjectedFault, packetLossBudgetFor } from './allowed-losses.ts'
import { checkIcmpUnreachableReplies } from './icmp-unreachable.ts'
import { checkForPlaintextLeaks, checkInvariants } from './invariants.ts'
import type { ChaosLogLine } from './log-line.ts'
import { checkEchoLosses, checkTcpStreams } from './losses.ts'
import type { ChaosViolation } from './violation.ts'

const { messages } = buildMessageCatalogue(features)

export interface ChaosResult {
  readonly violations: readonly ChaosViolation[]
  readonly echoes: {
    readonly sent: number
    readonly good: number
    /** For each kind of fault, the number of echoes (test packets between containers) whose loss it explains. */
    readonly excused: ReadonlyMap<FaultName, number>
    readonly unexcused: number
    /** An upper bound on the number of lost test packets that the injected faults could explain. */
    readonly excusableMax: number
  }
  /**
   * The recovery times, by kind of fault. Recovery is timed from the last repair until all checks pass. Faults that
   * ran together share one time.
   */
  readonly recoveryTimesMs: ReadonlyMap<FaultName, readonly Millis[]>
  /** How often each kind of fault was injected. */
  readonly faultCounts: ReadonlyMap<FaultName, number>
  readonly skipped: ReadonlyMap<string, number>
  /** The number of messages that were echoed over TCP. */
  readonly tcpMessagesEchoed: number
  /** The codes of the log events that no agent emitted during the run. */
  readonly unseenLogCodes: readonly string[]
}

/** Runs all checkers on a run's log. Throws if the log has no schedule. */
export function evaluateRun(lines: readonly ChaosLogLine[]): ChaosResult {
  const schedule = lines.find((line) => line.type === 'run')?.schedule
  if (!schedule) throw new Error('this is no run of chaos: it has no schedule')
  const injectedFaults = injectedFaultsOf(lines, schedule)
  const rounds = lines.flatMap((line) => (line.type === 'round' ? [line] : []))
  const roundAt = ({ atMs = 0 }: ChaosViolation): number | undefined =>
    rounds.findLast((round) => round.atMs <= atMs)?.number
  const seen = new Set(lines.flatMap((line) => (line.type === 'event' ? [line.code] : [])))
  const losses = checkEchoLosses(lines, injectedFaults)
  return {
    violations: [
      ...losses.violations,
      ...checkTcpStreams(lines, injectedFaults),
      ...checkIcmpUnreachableReplies(lines, injectedFaults),
      ...checkInvariants(lines, injectedFaults),
      ...(schedule.isEncrypted ? checkForPlaintextLeaks(lines) : []),
      ...checkRecovery(lines, schedule),
      ...checkFaultsTookEffect(lines, schedule),
    ].map((violation) => ({ round: roundAt(violation), ...violation })),
    echoes: {
      ...echoTotals(lines),
      excused: losses.excused,
      unexcused: losses.unexcused,
      excusableMax: packetLossBudgetFor(injectedFaults, schedule.hosts, lastObservationTime(lines)),
    },
    recoveryTimesMs: recoveryTimesByFault(lines, schedule, injectedFaults),
    faultCounts: countOccurrences(injectedFaults.map(({ fault }) => fault.name)),
    skipped: countOccurrences(lines.flatMap((line) => (line.type === 'skipped' ? [line.why] : []))),
    tcpMessagesEchoed: lines.reduce(
      (sum, line) => sum + (line.type === 'moved' ? line.count : 0),
      0,
    ),
    unseenLogCodes: [...messages.keys()].filter((code) => !seen.has(code)).sort(),
  }
}

export function injectedFaultsOf(
  lines: readonly ChaosLogLine[],
  schedule: ChaosSchedule,
): InjectedFault[] {
  const { rounds } = schedule
  const faults = new Map(rounds.flatMap((round) => round.faults.map((each) => [each.id, each])))
  const repairs = new Map(
    lines.flatMap((line) => (line.type === 'mended' ? [[line.fault, line] as const] : [])),
  )
  const injectedFaults = lines.flatMap((line) => {
    const fault = line.type === 'begun' ? faults.get(line.fault) : undefined
    if (line.type !== 'begun' || !fault) return []
    const repair = repairs.get(fault.id)
    const repairStartedAtMs = repair?.sinceMs
    const repairedAtMs = repair?.atMs
    const { atMs: startedAtMs, bittenAtMs: tookEffectAtMs } = line
    return [{ fault, startedAtMs, tookEffectAtMs, repairStartedAtMs, repairedAtMs }]
  })
  return injectedFaults.map((each) => ({
    ...each,
    recoverableAtMs: recoveryStartOf(each, injectedFaults, schedule),
  }))
}

/**
 * Returns the time at which the cluster could begin to recover from a fault. This is normally when the fault was
 * repaired. It can be later if containers had to be reattached, or if another fault kept the host's agent down.
 */
function recoveryStartOf(
  { fault, repairedAtMs }: Omit<InjectedFault, 'recoverableAtMs'>,
  injectedFaults: readonly Omit<InjectedFault, 'recoverableAtMs'>[],
  { rounds }: ChaosSchedule,
): Millis | undefined {
  const { category, breaksContainerNetwork } = faultDefinitionOf(fault.name)
  if (repairedAtMs === undefined || !(category === 'kernel' || breaksContainerNetwork))
    return repairedAtMs
  const inRound = rounds.find(({ faults }) => faults.some(({ id }) => id === fault.id))
  const others = injectedFaults.filter((other) =>
    inRound?.faults.some(({ id }) => id === other.fault.id),
  )
  const repairTimes = others.map((other) => other.repairedAtMs ?? Number.POSITIVE_INFINITY)
  const blockingFaults = others.filter(
    (other) =>
      other.fault !== fault &&
      faultDefinitionOf(other.fault.name).isExclusive &&
      other.fault.hosts.some((host) => fault.hosts.includes(host)),
  )
  if (blockingFaults.length === 0)
    return breaksContainerNetwork ? Math.max(...repairTimes) : repairedAtMs
  const bounds = blockingFaults.map((other) => faultDefinitionOf(other.fault.name).recoveryLimitMs)
  return Math.max(...repairTimes) + Math.max(...bounds) - shortestRecoveryDeadlineMs
}

function checkRecovery(lines: readonly ChaosLogLine[], schedule: ChaosSchedule): ChaosViolation[] {
  return lines.flatMap((line): ChaosViolation[] => {
    if (line.type === 'quiet' && line.changes > 0) {
      const what = `${line.changes} route changes while nothing happened`
      return [{ checker: 'quiet', what, atMs: undefined, round: line.round, hosts: [] }]
    }
    if (line.type !== 'settled') return []
    const { round, rightAtMs, mendedAtMs, wrong } = line
    if (rightAtMs === undefined) {
      return wrong.map((what) => ({
        checker: 'observed',
        what,
        atMs: undefined,
        round,
        hosts: [],
      }))
    }
    const tookMs = rightAtMs - mendedAtMs
    const withinMs = recoveryDeadlineMsOf(schedule, round)
    const what = `all was right ${(tookMs / 1_000).toFixed(1)} s after the last fault was mended, not within ${withinMs / 1_000} s`
    return tookMs <= withinMs ? [] : [{ checker: 'right', what, atMs: rightAtMs, round, hosts: [] }]
  })
}

/**
 * Returns how long the cluster may take to recover from the round of faults with this `roundNumber`. Each fault has
 * its own time limit, and the longest applies.
 */
export function recoveryDeadlineMsOf({ rounds }: ChaosSchedule, roundNumber: number): Millis {
  const faults = rounds.find((round) => round.number === roundNumber)?.faults ?? []
  const bounds = faults.map(({ name, hosts }) => {
    const { recoveryLimitMs, recoveryPerHostMs } = faultDefinitionOf(name)
    return recoveryLimitMs + recoveryPerHostMs * hosts.length
  })
  return Math.max(shortestRecoveryDeadlineMs, ...bounds)
}

/** Reports faults that had no observable effect, because surviving them proves nothing. */
function checkFaultsTookEffect(
  lines: readonly ChaosLogLine[],
  { rounds }: ChaosSchedule,
): ChaosViolation[] {
  return lines.flatMap((line): ChaosViolation[] => {
    if (line.type !== 'mended' || line.witness.count > 0) return []
    const round = rounds.find(({ faults }) => faults.some(({ id }) => id === line.fault))
    const fault = round?.faults.find(({ id }) => id === line.fault)
    const what = `fault ${line.fault} (${fault?.name}) did not bite: ${line.witness.what}`
    const hosts = fault?.hosts ?? []
    return [{ checker: 'witness', what, atMs: line.atMs, round: round?.number, hosts }]
  })
}

function echoTotals(lines: readonly ChaosLogLine[]) {
  let sent = 0
  let good = 0
  for (const line of lines) {
    if (line.type !== 'echoes' || line.isProbe) continue
    sent += line.sent
    good += line.good
  }
  return { sent, good }
}

function recoveryTimesByFault(
  lines: readonly ChaosLogLine[],
  { rounds }: ChaosSchedule,
  injectedFaults: readonly InjectedFault[],
) {
  const recoveries = new Map<FaultName, Millis[]>()
  for (const line of lines) {
    if (line.type !== 'settled' || line.rightAtMs === undefined) continue
    const faults: readonly ScheduledFault[] =
      rounds.find(({ number }) => number === line.round)?.faults ?? []
    const names = new Set(faults.map(({ name }) => name))
    for (const name of names) {
      if (!injectedFaults.some(({ fault }) => fault.name === name && faults.includes(fault)))
        continue
      const known = recoveries.get(name) ?? []
      recoveries.set(name, [...known, Math.max(0, line.rightAtMs - line.mendedAtMs)])
    }
  }
  return recoveries
}

/** Returns the time of the last observation. */
const lastObservationTime = (lines: readonly ChaosLogLine[]): Millis =>
  lines.reduce((end, line) => ('atMs' in line ? Math.max(end, line.atMs) : end), 0)

function countOccurrences<T>(items: readonly T[]): Map<T, number> {
  const counts = new Map<T, number>()
  for (const item of items) counts.set(item, (counts.get(item) ?? 0) + 1)
  return counts
}
