/** Limits the rate of expensive calls. */

import { TokenBucket } from '../core/step/token-bucket.ts'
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
  const bucket = new TokenBucket({ burst, perMinute: 60 * perSecond })
  return () => {
    const now = clock.now()
    if (bucket.tokensAt(now) - 1 < -waiting)
      return Promise.reject(new CallRefusedError('too-many-callers', rateLimitedMessage))
    const waitMs = bucket.charge(1, now)
    return waitMs > 0 ? sleep(clock, waitMs) : Promise.resolve()
  }
}

const rateLimitedMessage = 'too many questions at once: ask again in a few seconds'
