/** Tracks the ongoing problems that adapters report. */

import type { ProblemReport } from '../event.ts'
import type { AgentContext } from './context.ts'

export class ReportedProblems {
  readonly #context: AgentContext
  readonly #matters: (report: ProblemReport) => boolean
  readonly #active = new Map<string, ProblemReport>()

  /** `matters` returns false for a problem that is currently harmless and should not be shown. */
  constructor(context: AgentContext, matters: (report: ProblemReport) => boolean) {
    this.#context = context
    this.#matters = matters
  }

  of(...codes: readonly ProblemReport['code'][]): ProblemReport[] {
    return [...this.#active.values()].filter(({ code }) => codes.includes(code))
  }

  reported(report: ProblemReport): void {
    const { active, code, subject } = report
    const topic = `${code}/${subject}`
    this.#report(topic, report)
    if (active) this.#active.set(topic, report)
    else if (this.#active.delete(topic))
      this.#context.note({ code: 'trouble-over', was: code, subject })
  }

  /**
   * Re-evaluates which active problems are shown. Call it when a harmless problem may have become harmful, or the
   * reverse, as judged by the `#matters` callback.
   */
  review(): void {
    for (const [topic, report] of this.#active) this.#report(topic, report)
  }

  #report(topic: string, report: ProblemReport): void {
    const { active, ...problem } = report
    this.#context.report(topic, active && this.#matters(report) && problem)
  }
}
