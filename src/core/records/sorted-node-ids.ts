/** Keeps a set of node ids in sorted order. */

import type { NodeId } from './record.ts'

export class SortedNodeIds {
  readonly #ids: NodeId[] = []

  get all(): readonly NodeId[] {
    return this.#ids
  }

  add(id: NodeId): void {
    const place = sortedIndexOf(id, this.#ids)
    if (this.#ids[place] !== id) this.#ids.splice(place, 0, id)
  }

  delete(id: NodeId): void {
    const place = sortedIndexOf(id, this.#ids)
    if (this.#ids[place] === id) this.#ids.splice(place, 1)
  }
}

/** Returns the position of `id` in the sorted list, or where it would be inserted. */
export function sortedIndexOf(id: NodeId, ids: readonly NodeId[]): number {
  let low = 0
  let high = ids.length
  while (low < high) {
    const middle = (low + high) >> 1
    const other = ids[middle]
    if (other !== undefined && other < id) low = middle + 1
    else high = middle
  }
  return low
}
