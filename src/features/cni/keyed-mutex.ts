/** Runs tasks with the same key one after the other, in order. */

export class KeyedMutex {
  readonly #lastTaskByKey = new Map<string, Promise<unknown>>()

  /**
   * Queues `work` behind all earlier tasks with the same `key`. It runs once they have finished, even if they failed.
   */
  runExclusive<T>(key: string, work: () => Promise<T>): Promise<T> {
    const result = (this.#lastTaskByKey.get(key) ?? Promise.resolve()).then(work)
    const ended = result
      .catch(() => undefined)
      .then(() => {
        if (this.#lastTaskByKey.get(key) === ended) this.#lastTaskByKey.delete(key)
      })
    this.#lastTaskByKey.set(key, ended)
    return result
  }
}
