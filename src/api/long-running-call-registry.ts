/** Limits the number of long calls, and ends them when the server stops. */

import type { EventEmitter } from 'node:events'
import { CallRefusedError, toGrpcError } from './grpc-handlers.ts'

/** How many long-running calls, such as `status --wait` and `watch`, may be open at once. Further calls are refused. */
const maxLongRunningCalls = 64

export class LongRunningCallRegistry {
  readonly #controllers = new Set<AbortController>()

  /**
   * Registers a call, and returns a controller that aborts when the caller disconnects or the server stops. Throws a
   * `CallRefusedError` if too many calls are open.
   */
  register(call: EventEmitter): AbortController {
    if (this.#controllers.size >= maxLongRunningCalls) {
      throw new CallRefusedError('too-many-callers', 'too many callers wait')
    }
    const controller = new AbortController()
    this.#controllers.add(controller)
    controller.signal.addEventListener('abort', () => this.#controllers.delete(controller))
    call.on('cancelled', () => controller.abort())
    return controller
  }

  /** Serves a stream until the caller disconnects, the server stops, or `serve` aborts the controller. */
  createStreamHandler<Call extends EventEmitter & { end(): unknown }>(
    serve: (call: Call, controller: AbortController) => void,
  ): (call: Call) => void {
    return (call) => {
      try {
        const controller = this.register(call)
        serve(call, controller)
        controller.signal.addEventListener('abort', () => call.end())
      } catch (thrown) {
        call.emit('error', toGrpcError(thrown))
      }
    }
  }

  abortAll(): void {
    for (const controller of this.#controllers) controller.abort()
  }
}
