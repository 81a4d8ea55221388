/**
 * Runs kernel reads, kernel writes and the delivery of notifications one at a time, so that the core sees them in the
 * right order.
 */

export class KernelAccessQueue {
  #isBusy = false
  /** The queue needs no limit, because each caller waits for its turn before adding more. */
  readonly #waiting: (() => void)[] = []

  async runExclusive<T>(work: () => Promise<T>): Promise<T> {
    if (this.#isBusy) await new Promise<void>((resolve) => this.#waiting.push(resolve))
    this.#isBusy = true
    try {
      return await work()
    } finally {
      // Start the next queued task only after pending promise callbacks have run, so that the caller sees its result
      // before the next kernel event.
      setImmediate(() => this.#startNextTask())
    }
  }

  /**
   * Runs the synchronous function `work` after the tasks that are already queued, or immediately if none is running.
   */
  runInOrder(work: () => void): void {
    if (!this.#isBusy) return work()
    this.#waiting.push(() => {
      work()
      this.#startNextTask()
    })
  }

  #startNextTask(): void {
    const next = this.#waiting.shift()
    if (next) next()
    else this.#isBusy = false
  }
}
