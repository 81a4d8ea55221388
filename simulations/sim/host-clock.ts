/** A monotonic clock that runs faster or slower than the simulated world. */

import type { Millis } from '../../src/core/step/rng.ts'

export class HostClock {
  readonly #worldStartMs: Millis
  readonly #hostStartMs: Millis
  readonly #rate: number

  constructor(
    worldStartMs: Millis,
    { start: hostStartMs, rate }: { readonly start: Millis; readonly rate: number },
  ) {
    this.#worldStartMs = worldStartMs
    this.#hostStartMs = hostStartMs
    this.#rate = rate
  }

  toHostTime(worldMs: Millis): Millis {
    return this.#hostStartMs + (worldMs - this.#worldStartMs) * this.#rate
  }

  toWorldTime(at: Millis): Millis {
    return this.#worldStartMs + (at - this.#hostStartMs) / this.#rate
  }
}
