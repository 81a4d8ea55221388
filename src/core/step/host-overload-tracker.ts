/** Decides how long an overloaded agent postpones non-urgent work. */

import type { Millis } from './rng.ts'

/**
 * After an overload ends, non-urgent work stays paused for the overload's duration, clamped to this range. The minimum
 * gives us time to see whether the overload returns.
 */
const pauseRange = { minMs: 3_000, maxMs: 10_000 }

export class HostOverloadTracker {
  #overloadStartedAt: Millis = 0
  #lastOverloadAt: Millis = Number.NEGATIVE_INFINITY

  /** When postponed work may resume. */
  get resumeAt(): Millis {
    const lastedMs = this.#lastOverloadAt - this.#overloadStartedAt
    return this.#lastOverloadAt + Math.min(Math.max(lastedMs, pauseRange.minMs), pauseRange.maxMs)
  }

  /** True if the latest overload lasted at least `pauseRange.maxMs`. */
  get isProlonged(): boolean {
    return this.#lastOverloadAt - this.#overloadStartedAt >= pauseRange.maxMs
  }

  recordOverload(now: Millis): void {
    if (now >= this.#lastOverloadAt + pauseRange.maxMs) this.#overloadStartedAt = now
    this.#lastOverloadAt = now
  }
}
