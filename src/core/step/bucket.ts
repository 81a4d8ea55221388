/** A token bucket that may go into debt. */

import type { Millis } from './rng.ts'

export interface TokenBucketRate {
  readonly burst: number
  readonly perMinute: number
}

const minuteMs = 60_000

export class TokenBucket {
  readonly #rate: TokenBucketRate
  #left: number
  #at = Number.NEGATIVE_INFINITY

  /** The bucket starts full. */
  constructor(rate: TokenBucketRate) {
    this.#rate = rate
    this.#left = rate.burst
  }

  /** Takes `amount` tokens and returns true. If there are too few, takes none and returns false. */
  use(amount: number, now: Millis): boolean {
    this.#refill(now)
    if (this.#left < amount) return false
    this.#left -= amount
    return true
  }

  /**
   * Takes tokens for work that is already done, even if the balance goes negative. Returns how many ms it will take to
   * refill to zero, or 0 if there were enough tokens.
   */
  owe(amount: number, now: Millis): Millis {
    this.#refill(now)
    this.#left -= amount
    return this.#left >= 0 ? 0 : (-this.#left / this.#rate.perMinute) * minuteMs
  }

  #refill(now: Millis): void {
    const { burst, perMinute } = this.#rate
    const back = ((now - this.#at) / minuteMs) * perMinute
    this.#left = Math.min(burst, this.#left + Math.max(0, back))
    this.#at = now
  }
}
