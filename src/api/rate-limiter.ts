/** Limits the rate of expensive calls. */

import { type Clock, sleep } from '../ports/clock.ts'
import { CallRefusedError } from './grpc-handlers.ts'

export interface CallRateLimit {
  readonly burst: number
  readonly perSecond: number
  readonly waiting: number
}

/**
 * Creates a token-bucket rate limiter. The returned function resolves when the caller may proceed, and rejects if too
 * many callers are already waiting.
 */
export function createRateLimiter(
  { burst, perSecond, waiting }: CallRateLimit,
  clock: Clock,
): () => Promise<void> {
  let tokens = burst
  let lastRefillAt = clock.now()
  return () => {
    const now = clock.now()
    tokens = Math.min(burst, tokens + ((now - lastRefillAt) / 1_000) * perSecond)
    lastRefillAt = now
    if (tokens - 1 < -waiting)
      return Promise.reject(new CallRefusedError('too-many-callers', rateLimitedMessage))
    tokens -= 1
    if (tokens >= 0) return Promise.resolve()
    return sleep(clock, (-tokens / perSecond) * 1_000)
  }
}

const rateLimitedMessage = 'too many questions at once: ask again in a few seconds'
