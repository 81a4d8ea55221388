/** Runs asynchronous tasks one after the other, in order. */

export class SerialQueue {
  readonly #lastTaskByKey = new Map<string, Promise<unknown>>()

  /** Runs `work` once all earlier tasks have finished, even if they have failed. */
  run<T>(work: () => Promise<T>): Promise<T> {
    return this.runFor('', work)
  }

  /** The same, but `work` waits only for the tasks with the same `key`. */
  runFor<T>(key: string, work: () => Promise<T>): Promise<T> {
    const result = (this.#lastTaskByKey.get(key) ?? Promise.resolve()).then(work)
    const forget = (): void => {
      if (this.#lastTaskByKey.get(key) === ended) this.#lastTaskByKey.delete(key)
    }
    const ended = result.then(forget, forget)
    this.#lastTaskByKey.set(key, ended)
    return result
  }
}
