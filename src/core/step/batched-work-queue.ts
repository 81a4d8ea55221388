/** Processes thousands of items in small batches, so that the agent can serve containers' requests in between. */

import type { Timer } from './timer.ts'

/** The number of routes or lookups per batch. A batch takes a few milliseconds. */
export const kernelRequestBatchSize = 128

export class BatchedWorkQueue<Item extends { readonly text: string }> {
  readonly #items = new Map<string, Item>()
  readonly #processBatch: (batch: readonly Item[]) => void
  readonly #timer: Timer

  constructor(
    createTimer: (run: () => void) => Timer,
    processBatch: (batch: readonly Item[]) => void,
  ) {
    this.#processBatch = processBatch
    this.#timer = createTimer(() => this.#runNextBatch())
  }

  get isIdle(): boolean {
    return !this.#timer.isSet
  }

  /**
   * Queues the items. If the backlog was idle, the first batch runs at once. An item that is already queued keeps its
   * place.
   */
  add(items: Iterable<Item>): void {
    for (const item of items) this.#items.set(item.text, item)
    if (this.#items.size > 0 && this.isIdle) this.#runNextBatch()
  }

  #runNextBatch(): void {
    const batch: Item[] = []
    for (const [text, item] of this.#items) {
      this.#items.delete(text)
      if (batch.push(item) === kernelRequestBatchSize) break
    }
    if (this.#items.size > 0) this.#timer.dueIn(1)
    this.#processBatch(batch)
  }
}
