/** The simulator's event queue, ordered by time and then by insertion order. */

import type { Millis } from '../../src/core/step/rng.ts'

export interface ScheduledAction {
  readonly at: Millis
  readonly seq: number
  readonly action: () => void
}

/** A binary heap. */
export class EventHeap {
  readonly #heap: ScheduledAction[] = []

  get first(): ScheduledAction | undefined {
    return this.#heap[0]
  }

  add(scheduled: ScheduledAction): void {
    const heap = this.#heap
    let hole = heap.length
    heap.push(scheduled)
    while (hole > 0) {
      const above = (hole - 1) >> 1
      const parent = heap[above]
      if (!parent || isBefore(parent, scheduled)) break
      heap[hole] = parent
      hole = above
    }
    heap[hole] = scheduled
  }

  pop(): ScheduledAction | undefined {
    const heap = this.#heap
    const first = heap[0]
    const last = heap.pop()
    if (first === undefined || last === undefined || heap.length === 0) return first
    let hole = 0
    for (;;) {
      const left = 2 * hole + 1
      const a = heap[left]
      const b = heap[left + 1]
      if (!a) break
      const [child, below] = b && isBefore(b, a) ? [b, left + 1] : [a, left]
      if (isBefore(last, child)) break
      heap[hole] = child
      hole = below
    }
    heap[hole] = last
    return first
  }
}

const isBefore = (a: ScheduledAction, b: ScheduledAction): boolean =>
  a.at < b.at || (a.at === b.at && a.seq < b.seq)
