/** Limits the number and rate of expensive or long calls, and ends them when the server stops. */

import type { EventEmitter } from 'node:events'
import { type Clock, sleep } from '../ports/clock.ts'
import { CallRefusedError, toGrpcError } from './grpc-handlers.ts'

/** How many long-running calls, such as `status --wait` and `watch`, may be open at once. Further calls are refused. */
const longRunningCallsMax = 64

export class LongRunningCalls {
  readonly #controllers = new Set<AbortController>()

  /**
   * Registers a call, and returns a controller that aborts when the caller disconnects or the server stops. Throws a
   * `CallRefusedError` if too many calls are open.
   */
  start(call: EventEmitter): AbortController {
    if (this.#controllers.size >= longRunningCallsMax) {
      throw new CallRefusedError('too-many-callers', 'too many callers wait')
    }
    const controller = new AbortController()
    this.#controllers.add(controller)
    controller.signal.addEventListener('abort', () => this.#controllers.delete(controller))
    call.on('cancelled', () => controller.abort())
    return controller
  }

  /** Serves a stream until the caller disconnects, the server stops, or `serve` aborts the controller. */
  stream<Call extends EventEmitter & { end(): unknown }>(
    serve: (call: Call, controller: AbortController) => void,
  ): (call: Call) => void {
    return (call) => {
      try {
        const controller = this.start(call)
        serve(call, controller)
        controller.signal.addEventListener('abort', () => call.end())
      } catch (thrown) {
        call.emit('error', toGrpcError(thrown))
      }
    }
  }

  release(): void {
    for (const controller of this.#controllers) controller.abort()
  }
}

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
  let left = burst
  let at = clock.now()
  return () => {
    const now = clock.now()
    left = Math.min(burst, left + ((now - at) / 1_000) * perSecond)
    at = now
    if (left - 1 < -waiting)
      return Promise.reject(new CallRefusedError('too-many-callers', tooMany))
    left -= 1
    if (left >= 0) return Promise.resolve()
    return sleep(clock, (-left / perSecond) * 1_000)
  }
}

const tooMany = 'too many questions at once: ask again in a few seconds'
