/**
 * Checks that packets to unreachable addresses get an ICMP error: immediately for unclaimed addresses, and within
 * seconds for dead hosts. None may leak to the LAN's gateway.
 */

import type { Millis } from '../../../src/core/step/rng.ts'
import { faultDefinitionOf } from '../plan/catalogue.ts'
import { allowedLossWindows, type InjectedFault, subtractTimeSpans } from './allowed-losses.ts'
import { type ChaosLogLine, nonexistentHostNumber } from './log-line.ts'
import type { ChaosViolation } from './violation.ts'

type LostProbeLine = Extract<ChaosLogLine, { type: 'lost' }>

/** The time from a host's death until all other hosts must treat its subnet as unreachable. */
const deathDetectionMs = 6_000
const icmpReplyTimeoutMs = 1_000
/**
 * The kernel limits the rate of ICMP errors to each sender, and a fault can use up that allowance. This is how long
 * the allowance takes to refill.
 */
const icmpRateLimitRefillMs = 10_000

export function checkIcmpUnreachableReplies(
  lines: readonly ChaosLogLine[],
  injectedFaults: readonly InjectedFault[],
): ChaosViolation[] {
  const free = lines.find((line) => line.type === 'free')?.prefix ?? ''
  const wasClaimed = lines.some((line) => line.type === 'node' && line.claims.includes(free))
  const silent = lines.flatMap((line) =>
    line.type === 'lost' && line.isProbe && line.kind === 'silence' ? [line] : [],
  )
  return [
    ...silent.flatMap((line): ChaosViolation[] => {
      const { from, to, firstMs } = line
      const rest =
        to === nonexistentHostNumber
          ? wasClaimed
            ? []
            : unexcusedSilentPeriods(line, injectedFaults)
          : faultsKeepingTargetDead(line, injectedFaults)
      if (rest.length === 0) return []
      const whom =
        to === nonexistentHostNumber ? 'an address that nobody has' : `host ${to}, which is dead,`
      const what = `asked by ${from}, ${whom} is answered by silence`
      return [{ checker: 'probe', what, atMs: firstMs, hosts: [from] }]
    }),
    ...checkForGatewayLeaks(lines, injectedFaults),
  ]
}

/**
 * Returns the periods in which probes went unanswered, leaving out the time that a fault on the sending host explains.
 */
function unexcusedSilentPeriods(
  { from, firstMs, lastMs }: LostProbeLine,
  injectedFaults: readonly InjectedFault[],
) {
  if (mayBeRateLimited(injectedFaults, firstMs, lastMs)) return []
  const stream = { from, to: nonexistentHostNumber, isFull: false }
  const spans = allowedLossWindows(injectedFaults, stream)
  return subtractTimeSpans({ fromMs: firstMs, toMs: lastMs }, spans)
}

/**
 * True if several hosts were unreachable at once, so that some ICMP errors may have been suppressed. Linux sends each
 * sender at most one of these errors every 2 s.
 */
function mayBeRateLimited(
  injectedFaults: readonly InjectedFault[],
  fromMs: Millis,
  toMs: Millis,
): boolean {
  const gone = injectedFaults.filter(
    ({ fault, startedAtMs, repairedAtMs = Number.POSITIVE_INFINITY }) => {
      const isMeanwhile = startedAtMs <= toMs && repairedAtMs + icmpRateLimitRefillMs >= fromMs
      return isMeanwhile && !['nothing', 'full'].includes(faultDefinitionOf(fault.name).allowedLoss)
    },
  )
  return new Set(gone.flatMap(({ fault }) => fault.hosts)).size > 1
}

/**
 * Returns the faults that kept the probes' target host powered off for long enough that the sender should have known.
 * During such a fault, a probe should get an ICMP error instead of timing out.
 */
function faultsKeepingTargetDead(
  { from, to, firstMs, lastMs, count }: LostProbeLine,
  injectedFaults: readonly InjectedFault[],
) {
  if (mayBeRateLimited(injectedFaults, firstMs, lastMs)) return []
  return injectedFaults.filter(({ fault, tookEffectAtMs, repairStartedAtMs }) => {
    if (!faultDefinitionOf(fault.name).isPowerOff || !fault.hosts.includes(to)) return false
    if (repairStartedAtMs === undefined || fault.hosts.includes(from)) return false
    const fromMs = tookEffectAtMs + deathDetectionMs
    const toMs = repairStartedAtMs - icmpReplyTimeoutMs
    const isWithin = (atMs: Millis) => fromMs <= atMs && atMs <= toMs
    // The log has the send times of only the first and the last unanswered probe. If there were more probes in
    // between, assume that one of them was sent between `fromMs` and `toMs`.
    const isThroughout = count > 2 && firstMs < fromMs && lastMs > toMs
    if (toMs < fromMs || !(isWithin(firstMs) || isWithin(lastMs) || isThroughout)) return false
    return !injectedFaults.some(
      (other) => other.fault !== fault && mayDelayDetection(other, from, tookEffectAtMs, toMs),
    )
  })
}

function mayDelayDetection(
  other: InjectedFault,
  from: number,
  fromMs: Millis,
  toMs: Millis,
): boolean {
  const { category, recoveryLimitMs } = faultDefinitionOf(other.fault.name)
  const { fault, startedAtMs, repairedAtMs = Number.POSITIVE_INFINITY } = other
  const isMeanwhile = startedAtMs < toMs && repairedAtMs + recoveryLimitMs > fromMs
  return isMeanwhile && (category === 'line' || fault.hosts.includes(from))
}

/**
 * Reports packets for container addresses that leaked to the LAN's default gateway. Leaks are excused while a fault is
 * affecting routes.
 */
function checkForGatewayLeaks(
  lines: readonly ChaosLogLine[],
  injectedFaults: readonly InjectedFault[],
): ChaosViolation[] {
  const samples = lines.flatMap((line) => (line.type === 'sample' ? [line] : []))
  const routeFaults = injectedFaults.filter(
    ({ fault }) => faultDefinitionOf(fault.name).allowedLoss === 'own',
  )
  return samples.flatMap((sample, at): ChaosViolation[] => {
    const before = samples[at - 1]
    if (!before || sample.leaked <= before.leaked) return []
    const isExcused = routeFaults.some(
      ({ fault, startedAtMs, recoverableAtMs = Number.POSITIVE_INFINITY }) =>
        startedAtMs <= sample.atMs &&
        recoverableAtMs + faultDefinitionOf(fault.name).recoveryLimitMs >= before.atMs,
    )
    if (isExcused) return []
    const { atMs } = sample
    const what = `${sample.leaked - before.leaked} packets to the pool reached the gateway`
    return [{ checker: 'leak', what, atMs, hosts: [] }]
  })
}
