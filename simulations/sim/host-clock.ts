/** A monotonic clock that runs faster or slower than the simulated world. */

import type { Millis } from '../../src/core/step/rng.ts'

export class HostClock {
  readonly #since: Millis
  readonly #start: Millis
  readonly #rate: number

  constructor(since: Millis, { start, rate }: { readonly start: Millis; readonly rate: number }) {
    this.#since = since
    this.#start = start
    this.#rate = rate
  }

  at(worldMs: Millis): Millis {
    return this.#start + (worldMs - this.#since) * this.#rate
  }

  worldAt(at: Millis): Millis {
    return this.#since + (at - this.#start) / this.#rate
  }
}
