/** A promise-like result that is delivered in virtual time, which a real promise cannot do. */

import type { AsyncResult } from '../../src/ports/async-result.ts'

export class VirtualTimePromise<T> implements AsyncResult<T> {
  readonly #schedule: (callback: () => void) => void
  readonly #computeResult: () => T

  /**
   * `schedule` decides when the promise settles, and `computeResult` provides its value. If `computeResult` throws,
   * the promise rejects.
   */
  constructor(schedule: (callback: () => void) => void, computeResult: () => T) {
    this.#schedule = schedule
    this.#computeResult = computeResult
  }

  // biome-ignore lint/suspicious/noThenProperty: whoever asks a port waits for its answer by this.
  then(onFulfilled: (value: T) => void, onRejected: (error: unknown) => void): void {
    this.#schedule(() => {
      let value: T
      try {
        value = this.#computeResult()
      } catch (error) {
        return onRejected(error)
      }
      onFulfilled(value)
    })
  }
}
