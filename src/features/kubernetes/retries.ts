/** Spaces the attempts of one task at the API server, and reports when they keep failing. */

import type { ProblemReport } from '../../core/event.ts'
import { type Backoff, backoffMs } from '../../core/step/backoff.ts'
import type { Rng } from '../../core/step/rng.ts'
import { problemReporter } from '../../ports/problem-reporter.ts'
import { StatusError } from './api-server.ts'

/** A thousand agents must not overrun a server that has just returned. */
const backoff: Backoff = { minMs: 1_000, maxMs: 30_000 }
/** Fewer failures in a row are no problem, because API servers restart. */
const failuresMin = 4
/** A proxy with a wrong setting must not stop the agent for a day. */
const retryAfterMsMax = 300_000

export class Retries {
  readonly #report: (thrown: unknown) => void
  readonly #rng: Rng
  #failures = 0

  /** `subject` completes "cannot ... in Kubernetes". */
  constructor(subject: string, reportProblem: (report: ProblemReport) => void, rng: Rng) {
    this.#report = problemReporter(reportProblem, { code: 'kubernetes-failed', subject })
    this.#rng = rng
  }

  /** Returns the pause before the next attempt, in ms. */
  async attempt(work: () => Promise<void>): Promise<number> {
    try {
      await work()
      this.succeeded()
      return backoffMs(backoff, 0, this.#rng)
    } catch (thrown) {
      this.#failures += 1
      if (this.#failures >= failuresMin) this.#report(thrown)
      return Math.max(backoffMs(backoff, this.#failures, this.#rng), askedMs(thrown, this.#rng))
    }
  }

  /** Ends the report. The pauses stay long, in case the attempt still fails. */
  improved(): void {
    this.#report(undefined)
  }

  succeeded(): void {
    this.#failures = 0
    this.improved()
  }
}

/** Returns the pause that the server asked for, and up to half more, because it gives all agents the same one. */
export const askedMs = (thrown: unknown, rng: Rng): number =>
  thrown instanceof StatusError
    ? Math.min(thrown.retryAfterMs, retryAfterMsMax) * (1 + rng() / 2)
    : 0
