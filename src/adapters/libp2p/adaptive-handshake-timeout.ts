/**
 * Extends the handshake timeout while this process is starved of CPU. A handshake that times out costs as much as a
 * successful handshake, and is then repeated. With a fixed timeout, overloaded hosts would never connect.
 */

import type { Millis } from '../../core/step/rng.ts'
import type { Clock } from '../../ports/clock.ts'
import { createHandshakeTimeoutSetter } from './internals/handshake-timeout.ts'

/**
 * The usual handshake timeout, and the most that it can grow to under CPU starvation. A handshake normally takes tens
 * of ms, but can take seconds if a whole cluster starts on two cores.
 */
export const handshakeTimeoutRangeMs = { usual: 5_000, max: 25_000 } as const
/** CPU starvation is considered over once it has not been observed for this long. */
const starvationQuietPeriodMs = 30_000

export class AdaptiveHandshakeTimeout {
  currentMs: Millis = handshakeTimeoutRangeMs.usual
  readonly #clock: Clock
  readonly #setTimeout: (timeoutMs: Millis) => void
  #starvedSince: Millis | undefined
  #cancelReset: (() => void) | undefined

  constructor(clock: Clock, node: object) {
    this.#clock = clock
    this.#setTimeout = createHandshakeTimeoutSetter(node)
  }

  /**
   * Called when this process is starved of CPU. Extends the handshake timeout by however long the process has been
   * starved.
   */
  handleCpuStarvation(): void {
    const now = this.#clock.now()
    this.#starvedSince ??= now
    this.#set(
      Math.min(
        handshakeTimeoutRangeMs.max,
        handshakeTimeoutRangeMs.usual + Math.round(now - this.#starvedSince),
      ),
    )
    this.#cancelReset?.()
    this.#cancelReset = this.#clock.schedule(now + starvationQuietPeriodMs, () => {
      this.#starvedSince = undefined
      this.#set(handshakeTimeoutRangeMs.usual)
    })
  }

  stop(): void {
    this.#cancelReset?.()
  }

  #set(currentMs: Millis): void {
    this.currentMs = currentMs
    this.#setTimeout(currentMs)
  }
}
