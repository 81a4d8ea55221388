/** Tracks the ongoing problems that adapters report. */

import type { ProblemReport } from '../vocabulary/event.ts'
import type { Problem } from '../vocabulary/note.ts'
import type { AgentContext } from './agent-context.ts'

export class ReportedProblems {
  readonly #context: AgentContext
  readonly #shouldShow: (report: ProblemReport) => boolean
  readonly #active = new Map<string, ProblemReport>()

  /** `shouldShow` returns false for a problem that is currently harmless and should not be shown. */
  constructor(context: AgentContext, shouldShow: (report: ProblemReport) => boolean) {
    this.#context = context
    this.#shouldShow = shouldShow
  }

  activeWithCodes(...codes: readonly ProblemReport['code'][]): ProblemReport[] {
    return [...this.#active.values()].filter(({ code }) => codes.includes(code))
  }

  handleProblemReport(report: ProblemReport): void {
    const { active, code, subject } = report
    const topic = `${code}/${subject}`
    this.#report(topic, report)
    if (active) this.#active.set(topic, report)
    else if (this.#active.delete(topic))
      this.#context.note({ code: 'trouble-over', was: code, subject })
  }

  /** Re-evaluates which active problems are shown. Call it whenever `#shouldShow` may give different answers. */
  refreshShownProblems(): void {
    for (const [topic, report] of this.#active) this.#report(topic, report)
  }

  #report(topic: string, report: ProblemReport): void {
    const { active, ...problem } = report
    // TypeScript matches an object against at most 25 members of a union, and there are more codes.
    this.#context.reportProblems(topic, active && this.#shouldShow(report) && (problem as Problem))
  }
}
