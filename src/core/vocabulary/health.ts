/** The report in which a node tells other nodes about its own health. */

import { findProblemCauses } from '../codes/causes.ts'
import { type DiagnosticMessage, levelsBySeverity, type SeverityLevel } from '../codes/code.ts'
import type { NodeFailureState, NodeId } from '../records/record.ts'
import type { Problem } from './note.ts'
import type { AgentView, ConvergenceStatus } from './view.ts'

export interface HealthReport {
  readonly node: NodeId
  /** The id of the query that this report answers. */
  readonly query: string
  readonly convergence: ConvergenceStatus
  /**
   * The node's most severe problems. Each includes its message text, because the requesting node may not know the
   * problem's code.
   */
  readonly problems: readonly ProblemWithMessage[]
  /** The total number of problems, including those left out of `problems`. */
  readonly problemCount: number
}

export interface ProblemWithMessage extends DiagnosticMessage {
  readonly code: string
}

/** Why a node has not answered a request for its health report. */
export type ReasonForMissingHealthReport = NodeFailureState | 'no-answer'

export interface NodeHealth {
  readonly node: NodeId
  readonly name: string
  readonly software: string
  readonly report: HealthReport | ReasonForMissingHealthReport
}

export interface HealthReportCodec {
  describe(problem: Problem): DiagnosticMessage
  /** Signs this node's report, so that the nodes that pass it on cannot change it. */
  sign(report: HealthReport): Uint8Array
  /** Returns undefined if the report is malformed or forged. */
  verify(envelope: Uint8Array): HealthReport | undefined
}

/**
 * Size limits of a health report. `textLength` counts UTF-16 code units, which take at most three bytes each in UTF-8,
 * so a report's problems always fit into `reportBytes`.
 */
export const healthReportLimits = { problems: 3, textLength: 400, reportBytes: 8_192 } as const

/**
 * Builds this node's health report. Omits `node-down` problems and the problems that they cause, because the
 * cluster-wide health survey already shows each failed node. Omits notes too, because any reported problem fails the
 * survey.
 */
export function buildOwnHealthReport(
  view: AgentView,
  describe: HealthReportCodec['describe'],
  addressesOf: (node: NodeId) => readonly string[],
): Omit<HealthReport, 'node' | 'query'> {
  const all = view.problems
  const causes = findProblemCauses(all, addressesOf)
  const own = all.flatMap((problem, at) => {
    const cause = all[causes[at] ?? -1]
    if (problem.code === 'node-down' || cause?.code === 'node-down') return []
    const text = describe(problem)
    return text.level === 'info'
      ? []
      : { code: problem.code, ...text, isEffect: cause !== undefined }
  })
  const rank = (level: SeverityLevel) => levelsBySeverity.indexOf(level)
  const problems = own
    .sort((a, b) => Number(a.isEffect) - Number(b.isEffect) || rank(a.level) - rank(b.level))
    .slice(0, healthReportLimits.problems)
    .map(({ code, level, message, fix }) => ({
      code,
      level,
      message: truncate(message),
      fix: truncate(fix),
    }))
  return { convergence: view.convergence, problems, problemCount: own.length }
}

const truncate = (text: string): string =>
  text.length > healthReportLimits.textLength
    ? `${text.slice(0, healthReportLimits.textLength - 1)}…`
    : text
