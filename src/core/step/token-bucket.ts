/** A token bucket that may go into debt. */

import type { Millis } from './rng.ts'

export interface TokenBucketRate {
  readonly burst: number
  readonly perMinute: number
}

const minuteMs = 60_000

export class TokenBucket {
  readonly #rate: TokenBucketRate
  #tokens: number
  #refilledAt = Number.NEGATIVE_INFINITY

  /** The bucket starts full. */
  constructor(rate: TokenBucketRate) {
    this.#rate = rate
    this.#tokens = rate.burst
  }

  tokensAt(now: Millis): number {
    this.#refill(now)
    return this.#tokens
  }

  /** Takes `amount` tokens and returns true. If there are too few, takes none and returns false. */
  tryTake(amount: number, now: Millis): boolean {
    this.#refill(now)
    if (this.#tokens < amount) return false
    this.#tokens -= amount
    return true
  }

  /**
   * Takes tokens for work that is already done, even if the balance goes negative. Returns how many ms it will take to
   * refill to zero, or 0 if there were enough tokens.
   */
  charge(amount: number, now: Millis): Millis {
    this.#refill(now)
    this.#tokens -= amount
    return this.#tokens >= 0 ? 0 : (-this.#tokens / this.#rate.perMinute) * minuteMs
  }

  #refill(now: Millis): void {
    const { burst, perMinute } = this.#rate
    const refilledTokens = ((now - this.#refilledAt) / minuteMs) * perMinute
    this.#tokens = Math.min(burst, this.#tokens + Math.max(0, refilledTokens))
    this.#refilledAt = now
  }
}
