/** A promise-like result that is delivered in virtual time, which a real promise cannot do. */

import type { AsyncResult } from '../../src/ports/async-result.ts'

export class VirtualTimePromise<T> implements AsyncResult<T> {
  readonly #plan: (callback: () => void) => void
  readonly #value: () => T

  /**
   * `plan` schedules the delivery, and `value` computes the result at that time. If `value` throws, the result is a
   * rejection.
   */
  constructor(plan: (callback: () => void) => void, value: () => T) {
    this.#plan = plan
    this.#value = value
  }

  // biome-ignore lint/suspicious/noThenProperty: whoever asks a port waits for its answer by this.
  then(answered: (value: T) => void, failed: (error: unknown) => void): void {
    this.#plan(() => {
      let value: T
      try {
        value = this.#value()
      } catch (error) {
        return failed(error)
      }
      answered(value)
    })
  }
}
