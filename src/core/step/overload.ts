/** Decides how long an agent that has fallen behind puts off the work that can wait. */

import type { Millis } from './rng.ts'

/** The rest is as long as the overload has lasted, within these bounds. It takes less than `minMs` to notice it again. */
const rest = { minMs: 3_000, maxMs: 10_000 }

export class Overload {
  #since: Millis = 0
  #noticedAt: Millis = Number.NEGATIVE_INFINITY

  /** When the rest ends. */
  get until(): Millis {
    const lastedMs = this.#noticedAt - this.#since
    return this.#noticedAt + Math.min(Math.max(lastedMs, rest.minMs), rest.maxMs)
  }

  /** True if the last overload went on for `rest.maxMs`, without a gap of that length. */
  get hasLasted(): boolean {
    return this.#noticedAt - this.#since >= rest.maxMs
  }

  noticed(now: Millis): void {
    if (now >= this.#noticedAt + rest.maxMs) this.#since = now
    this.#noticedAt = now
  }
}
