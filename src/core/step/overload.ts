/** Decides how long an overloaded agent postpones non-urgent work. */

import type { Millis } from './rng.ts'

/**
 * After an overload, non-urgent work stays paused for as long as the overload lasted, clamped to this range. `minMs`
 * is long enough to notice whether the overload continues.
 */
const rest = { minMs: 3_000, maxMs: 10_000 }

export class HostOverloadTracker {
  #since: Millis = 0
  #noticedAt: Millis = Number.NEGATIVE_INFINITY

  /** When postponed work may resume. */
  get until(): Millis {
    const lastedMs = this.#noticedAt - this.#since
    return this.#noticedAt + Math.min(Math.max(lastedMs, rest.minMs), rest.maxMs)
  }

  /** True if the latest overload was a long one: it lasted at least `rest.maxMs`. */
  get hasLasted(): boolean {
    return this.#noticedAt - this.#since >= rest.maxMs
  }

  noticed(now: Millis): void {
    if (now >= this.#noticedAt + rest.maxMs) this.#since = now
    this.#noticedAt = now
  }
}
