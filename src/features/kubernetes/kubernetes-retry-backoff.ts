/** Retries a request to the API server with backoff, and reports a problem if it keeps failing. */

import { type Backoff, backoffMs } from '../../core/step/backoff.ts'
import type { Rng } from '../../core/step/rng.ts'
import type { ProblemReport } from '../../core/vocabulary/event.ts'
import { createProblemReporter } from '../../ports/problem-reporter.ts'
import { KubernetesStatusError } from './kubernetes-client.ts'

/** Backoff for failed requests, so that a thousand agents do not overload an API server that has just recovered. */
const backoff: Backoff = { minMs: 1_000, maxMs: 30_000 }
/** A problem is reported after this many consecutive failures. Fewer are normal when an API server restarts. */
const failuresBeforeReport = 4
/** The cap on Retry-After, so that a misconfigured proxy cannot stall the agent for a day. */
const retryAfterMsMax = 300_000

export class KubernetesRetryBackoff {
  readonly #report: (thrown: unknown) => void
  readonly #rng: Rng
  #failures = 0

  /** `subject` names the action to retry. Failures are reported as "cannot SUBJECT in Kubernetes". */
  constructor(subject: string, reportProblem: (report: ProblemReport) => void, rng: Rng) {
    this.#report = createProblemReporter(reportProblem, { code: 'kubernetes-failed', subject })
    this.#rng = rng
  }

  /** Runs `work` once, and returns the delay before the next attempt in ms. */
  async attempt(work: () => Promise<void>): Promise<number> {
    try {
      await work()
      this.recordSuccess()
      return backoffMs(backoff, 0, this.#rng)
    } catch (thrown) {
      this.#failures += 1
      if (this.#failures >= failuresBeforeReport) this.#report(thrown)
      return Math.max(
        backoffMs(backoff, this.#failures, this.#rng),
        retryAfterDelayMs(thrown, this.#rng),
      )
    }
  }

  /** Withdraws the reported problem. The backoff is not reset, because the current attempt may still fail. */
  clearProblem(): void {
    this.#report(undefined)
  }

  recordSuccess(): void {
    this.#failures = 0
    this.clearProblem()
  }
}

/**
 * Returns the server's Retry-After delay plus up to 50% jitter. All agents receive the same delay, so without jitter
 * they would all retry at once.
 */
export const retryAfterDelayMs = (thrown: unknown, rng: Rng): number =>
  thrown instanceof KubernetesStatusError
    ? Math.min(thrown.retryAfterMs, retryAfterMsMax) * (1 + rng() / 2)
    : 0
