/**
 * Determines which lost echo packets are "excused", meaning that an injected fault explains them. It uses only the
 * fault schedule and the recorded times, never what agents report.
 */

import type { Millis } from '../../../src/core/step/rng.ts'
import { type FaultName, faultDefinitionOf } from '../plan/catalogue.ts'
import { areTooFarApartInRing } from '../plan/ring.ts'
import type { ScheduledFault } from '../plan/schedule.ts'

/** An injected fault with its recorded times. */
export interface InjectedFault {
  readonly fault: ScheduledFault
  readonly startedAtMs: Millis
  readonly tookEffectAtMs: Millis
  /** When the repair started. */
  readonly repairStartedAtMs: Millis | undefined
  /** When the repair finished, or undefined if it never did. */
  readonly repairedAtMs: Millis | undefined
  /**
   * When the cluster could begin to recover: the fault was repaired, and the host's agent was available again.
   * Undefined if that never happened.
   */
  readonly recoverableAtMs: Millis | undefined
}

export interface TimeSpan {
  readonly fromMs: Millis
  readonly toMs: Millis
}

/**
 * Identifies a stream of echo packets by its source host, its destination host, and whether the packets are MTU-sized.
 */
export interface TestTrafficFlow {
  readonly from: number
  readonly to: number
  readonly isFull: boolean
}

/**
 * A fault also explains the loss of echoes sent up to this long before it started, because they may have been in
 * flight.
 */
const inFlightMs = 50
/** Replaces `inFlightMs` while an injected fault is delaying traffic. */
const delayedInFlightMs = 300
/**
 * How long packet loss is tolerated at the start of a fault, and again at its end. This applies to faults that only
 * reroute traffic.
 */
const transitionToleranceMs = 1_000

export interface AllowedLossWindow extends TimeSpan {
  readonly name: FaultName
}

/**
 * Returns the periods during which packet loss in this echo stream is acceptable, because an injected fault explains
 * it.
 */
export function allowedLossWindows(
  injectedFaults: readonly InjectedFault[],
  stream: TestTrafficFlow,
): AllowedLossWindow[] {
  const delayFaults = injectedFaults.filter(
    ({ fault: { name, hosts } }) =>
      faultDefinitionOf(name).allowedLoss === 'edges' &&
      isStreamAffected('edges', hosts, stream.from, stream.to),
  )
  return injectedFaults.flatMap((each) => {
    const isLate = delayFaults.some(
      ({ startedAtMs, recoverableAtMs = Number.POSITIVE_INFINITY }) =>
        startedAtMs <= each.startedAtMs && each.startedAtMs <= recoverableAtMs,
    )
    const { name } = each.fault
    return periodsExcusedByFault(each, stream, isLate ? delayedInFlightMs : inFlightMs).map(
      (span) => ({ name, ...span }),
    )
  })
}

function periodsExcusedByFault(
  {
    fault,
    startedAtMs,
    tookEffectAtMs,
    repairStartedAtMs = Number.POSITIVE_INFINITY,
    recoverableAtMs: mendedAtMs = Number.POSITIVE_INFINITY,
  }: InjectedFault,
  { from, to, isFull }: TestTrafficFlow,
  flightTimeMs: Millis,
): readonly TimeSpan[] {
  const { allowedLoss, recoveryLimitMs } = faultDefinitionOf(fault.name)
  if (allowedLoss === 'full' && !isFull) return []
  if (!isStreamAffected(allowedLoss, fault.hosts, from, to)) return []
  const fromMs = startedAtMs - flightTimeMs
  if (allowedLoss !== 'edges') return [{ fromMs, toMs: mendedAtMs + recoveryLimitMs }]
  return [
    { fromMs, toMs: tookEffectAtMs + transitionToleranceMs },
    { fromMs: repairStartedAtMs - transitionToleranceMs, toMs: mendedAtMs + transitionToleranceMs },
  ]
}

function isStreamAffected(
  allowedLoss: ReturnType<typeof faultDefinitionOf>['allowedLoss'],
  hosts: readonly number[],
  from: number,
  to: number,
): boolean {
  const hits = [from, to].filter((host) => hosts.includes(host)).length
  switch (allowedLoss) {
    case 'nothing':
      return false
    case 'own':
    case 'full':
      return hits > 0
    case 'across':
    case 'edges':
      return hits === 1
    case 'between':
      return hits === 2
    case 'ring':
      return areTooFarApartInRing(hosts, from, to)
  }
}

/** Returns the parts of `span` that `others` do not cover. A span may have zero length. */
export function subtractTimeSpans(span: TimeSpan, others: readonly TimeSpan[]): TimeSpan[] {
  let rest = [span]
  for (const other of others) rest = rest.flatMap((each) => subtractTimeSpan(each, other))
  return rest
}

function subtractTimeSpan(span: TimeSpan, other: TimeSpan): TimeSpan[] {
  if (other.toMs < span.fromMs || other.fromMs > span.toMs) return [span]
  return [
    ...(span.fromMs < other.fromMs ? [{ fromMs: span.fromMs, toMs: other.fromMs }] : []),
    ...(other.toMs < span.toMs ? [{ fromMs: other.toMs, toMs: span.toMs }] : []),
  ]
}

/** Echoes per second between two containers: 20 small echoes and one full-size echo. */
const echoesPerSecond = 21

/** Returns an upper bound on how many lost test packets (echoes) the faults in `injectedFaults` could explain. */
export function packetLossBudgetFor(
  injectedFaults: readonly InjectedFault[],
  hosts: number,
  endMs: Millis,
): number {
  let allowedMs = 0
  for (let from = 0; from < hosts; from += 1) {
    for (let to = 0; to < hosts; to += 1) {
      if (from === to) continue
      allowedMs += coveredDurationMs(
        allowedLossWindows(injectedFaults, { from, to, isFull: true }),
        endMs,
      )
    }
  }
  return Math.ceil((allowedMs / 1_000) * echoesPerSecond)
}

/** Returns the total time that `spans` cover up to `endMs`, counting overlaps once. */
function coveredDurationMs(spans: readonly TimeSpan[], endMs: Millis): Millis {
  const whole = { fromMs: Math.min(endMs, ...spans.map(({ fromMs }) => fromMs)), toMs: endMs }
  const left = subtractTimeSpans(whole, spans)
  return left.reduce((sum, { fromMs, toMs }) => sum - (toMs - fromMs), whole.toMs - whole.fromMs)
}
