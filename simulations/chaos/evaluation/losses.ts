/**
 * Finds lost test packets (echoes) and stalled or broken TCP connections in a chaos run. Each is a violation unless an
 * injected fault accounts for it.
 */

import type { FaultName } from '../plan/catalogue.ts'
import {
  allowedLossWindows,
  type InjectedFault,
  subtractTimeSpans,
  type TimeSpan,
} from './allowed-losses.ts'
import type { ChaosLogLine } from './log-line.ts'
import type { ChaosViolation } from './violation.ts'

type LossLine = Extract<ChaosLogLine, { type: 'lost' }>

export function checkEchoLosses(
  lines: readonly ChaosLogLine[],
  injectedFaults: readonly InjectedFault[],
) {
  const violations: ChaosViolation[] = []
  const excused = new Map<FaultName, number>()
  let unexcused = 0
  for (const line of lines) {
    // Skip late replies, because their echoes have already been logged as lost.
    if (line.type !== 'lost' || line.isProbe || line.kind === 'late') continue
    const { unexplained, excusedBy } = classifyLoss(line, injectedFaults)
    if (excusedBy) excused.set(excusedBy, (excused.get(excusedBy) ?? 0) + line.count - unexplained)
    if (unexplained === 0) continue
    unexcused += unexplained
    violations.push({
      checker: checkerOf(line),
      what: lossText(line, unexplained),
      atMs: line.firstMs,
      hosts: [line.from, line.to],
    })
  }
  return { violations, excused, unexcused }
}

/**
 * Matches lost test packets to the injected faults. Returns the fault that explains the losses, and how many losses
 * remain unexplained.
 */
function classifyLoss(
  line: LossLine,
  injectedFaults: readonly InjectedFault[],
): { unexplained: number; excusedBy?: FaultName } {
  const whole: TimeSpan = { fromMs: line.firstMs, toMs: line.lastMs }
  // No fault can explain a reply from the wrong container or a changed source address, so these are always violations.
  if (line.kind === 'wrong-responder' || line.kind === 'source-changed')
    return { unexplained: line.count }
  const found = allowedLossWindows(injectedFaults, line).filter(
    (span) => span.fromMs <= whole.toMs && span.toMs >= whole.fromMs,
  )
  const [first] = found
  if (!first) return { unexplained: line.count }
  const left = subtractTimeSpans(whole, found)
  const lengthMs = whole.toMs - whole.fromMs
  const leftMs = left.reduce((sum, { fromMs, toMs }) => sum + toMs - fromMs, 0)
  const unexplained =
    left.length === 0 ? 0 : Math.ceil((line.count * leftMs) / Math.max(1, lengthMs))
  return { unexplained, excusedBy: first.name }
}

function checkerOf({ kind }: LossLine): ChaosViolation['checker'] {
  if (kind === 'wrong-responder') return 'responder'
  return kind === 'source-changed' ? 'source' : 'echo'
}

function lossText(line: LossLine, count: number): string {
  const size = line.isFull ? ' of full size' : ''
  const detail = line.detail === '-' ? '' : ` ${line.detail}`
  const took = ((line.lastMs - line.firstMs) / 1_000).toFixed(1)
  return `${count} echoes${size} from ${line.from} to ${line.to} without excuse, within ${took} s: ${line.kind}${detail}`
}

/**
 * Reports TCP problems that no injected fault explains. A problem is excused if it starts during a fault, even if it
 * ends later. With retransmission backoff, a stall can last twice as long as the fault.
 */
export function checkTcpStreams(
  lines: readonly ChaosLogLine[],
  injectedFaults: readonly InjectedFault[],
): ChaosViolation[] {
  return lines.flatMap((line): ChaosViolation[] => {
    if (line.type !== 'stream') return []
    const { from, to, kind, fromMs, toMs, why } = line
    // Tolerate a TCP failure that began while an injected fault could drop MTU-sized packets (`isFull`). Even a fault
    // that drops only large packets disrupts TCP.
    const isExcused = allowedLossWindows(injectedFaults, { from, to, isFull: true }).some(
      (span) => span.fromMs <= fromMs && fromMs <= span.toMs,
    )
    if (isExcused && kind !== 'disordered') return []
    const took = ((toMs - fromMs) / 1_000).toFixed(1)
    const what = `the TCP connection from ${from} to ${to} ${kind === 'stalled' ? `stood still for ${took} s` : `${kind}: ${why}`}`
    return [{ checker: 'stream', what, atMs: fromMs, hosts: [from, to] }]
  })
}
