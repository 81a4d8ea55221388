/**
 * Determines which lost echo packets are "excused", meaning that an injected fault explains them. It uses only the
 * fault schedule and the recorded times, never what agents report.
 */

import type { Millis } from '../../../src/core/step/rng.ts'
import { type FaultName, faultDefinitionOf } from '../plan/catalogue.ts'
import { areSeparatedByRingPartition } from '../plan/ring.ts'
import type { ScheduledFault } from '../plan/schedule.ts'

/** An injected fault with its recorded times. */
export interface InjectedFault {
  readonly fault: ScheduledFault
  readonly begunAtMs: Millis
  readonly bittenAtMs: Millis
  /** When the repair started. */
  readonly mendingAtMs: Millis | undefined
  /** When the repair finished, or undefined if it never did. */
  readonly mendedAtMs: Millis | undefined
  /**
   * When the cluster could begin to recover: the fault was repaired, and the host's agent was available again.
   * Undefined if that never happened.
   */
  readonly healedAtMs: Millis | undefined
}

export interface TimeSpan {
  readonly fromMs: Millis
  readonly toMs: Millis
}

/**
 * Identifies a stream of echo packets by its source host, its destination host, and whether the packets are MTU-sized.
 */
export interface EchoStreamId {
  readonly from: number
  readonly to: number
  readonly isFull: boolean
}

/**
 * A fault also explains the loss of echoes sent up to this long before it started, because they may have been in
 * flight.
 */
const underWayMs = 50
/** How long a test packet may be in flight while another fault is delaying traffic. Used instead of `underWayMs`. */
const lateMs = 300
/**
 * Some faults only reroute traffic, and so lose packets only as they start and end. Packet loss is tolerated for this
 * long at each of those two moments.
 */
const edgeMs = 1_000

export interface PeriodOfExcusedPacketLoss extends TimeSpan {
  readonly name: FaultName
}

/**
 * Returns the periods during which packet loss in this echo stream is acceptable, because an injected fault explains
 * it.
 */
export function periodsOfExcusedPacketLoss(
  played: readonly InjectedFault[],
  way: EchoStreamId,
): PeriodOfExcusedPacketLoss[] {
  const slow = played.filter(
    ({ fault: { name, hosts } }) =>
      faultDefinitionOf(name).costs === 'edges' && isHit('edges', hosts, way.from, way.to),
  )
  return played.flatMap((each) => {
    const isLate = slow.some(
      ({ begunAtMs, healedAtMs = Number.POSITIVE_INFINITY }) =>
        begunAtMs <= each.begunAtMs && each.begunAtMs <= healedAtMs,
    )
    const { name } = each.fault
    return excusesOf(each, way, isLate ? lateMs : underWayMs).map((span) => ({ name, ...span }))
  })
}

function excusesOf(
  {
    fault,
    begunAtMs,
    bittenAtMs,
    mendingAtMs = Number.POSITIVE_INFINITY,
    healedAtMs: mendedAtMs = Number.POSITIVE_INFINITY,
  }: InjectedFault,
  { from, to, isFull }: EchoStreamId,
  pending: Millis,
): readonly TimeSpan[] {
  const { costs, rightWithinMs } = faultDefinitionOf(fault.name)
  if (costs === 'full' && !isFull) return []
  if (!isHit(costs, fault.hosts, from, to)) return []
  const fromMs = begunAtMs - pending
  if (costs !== 'edges') return [{ fromMs, toMs: mendedAtMs + rightWithinMs }]
  return [
    { fromMs, toMs: bittenAtMs + edgeMs },
    { fromMs: mendingAtMs - edgeMs, toMs: mendedAtMs + edgeMs },
  ]
}

function isHit(
  costs: ReturnType<typeof faultDefinitionOf>['costs'],
  hosts: readonly number[],
  from: number,
  to: number,
): boolean {
  const hits = [from, to].filter((host) => hosts.includes(host)).length
  switch (costs) {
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
      return areSeparatedByRingPartition(hosts, from, to)
  }
}

/** Returns the parts of `span` that `others` do not cover. A span may have zero length. */
export function subtractTimeSpans(span: TimeSpan, others: readonly TimeSpan[]): TimeSpan[] {
  let rest = [span]
  for (const other of others) rest = rest.flatMap((each) => without(each, other))
  return rest
}

function without(span: TimeSpan, other: TimeSpan): TimeSpan[] {
  if (other.toMs < span.fromMs || other.fromMs > span.toMs) return [span]
  return [
    ...(span.fromMs < other.fromMs ? [{ fromMs: span.fromMs, toMs: other.fromMs }] : []),
    ...(other.toMs < span.toMs ? [{ fromMs: other.toMs, toMs: span.toMs }] : []),
  ]
}

/** Echoes per second between two containers: 20 small echoes and one full-size echo. */
const perSecond = 21

/** Returns an upper bound on how many lost test packets (echoes) the faults in `played` could explain. */
export function maxLostEchoesExcusedByFaults(
  played: readonly InjectedFault[],
  hosts: number,
  endMs: Millis,
): number {
  let allowedMs = 0
  for (let from = 0; from < hosts; from += 1) {
    for (let to = 0; to < hosts; to += 1) {
      if (from === to) continue
      allowedMs += covered(periodsOfExcusedPacketLoss(played, { from, to, isFull: true }), endMs)
    }
  }
  return Math.ceil((allowedMs / 1_000) * perSecond)
}

/** Returns the total time that `spans` cover up to `endMs`, counting overlaps once. */
function covered(spans: readonly TimeSpan[], endMs: Millis): Millis {
  const whole = { fromMs: Math.min(endMs, ...spans.map(({ fromMs }) => fromMs)), toMs: endMs }
  const left = subtractTimeSpans(whole, spans)
  return left.reduce((sum, { fromMs, toMs }) => sum - (toMs - fromMs), whole.toMs - whole.fromMs)
}
