/** A list that keeps its items in the order of their addresses. No two items may have the same address. */

import { type Address, compareAddresses } from '../ip/address.ts'

/** The list is stored in chunks, because a change of one long array would move all later items. */
const chunkLengthMax = 512

export class AddressOrderedList<Item> {
  readonly #addressOf: (item: Item) => Address
  /** No chunk is empty. */
  readonly #chunks: Item[][] = []

  constructor(addressOf: (item: Item) => Address) {
    this.#addressOf = addressOf
  }

  toArray(): Item[] {
    // `flat` is many times slower.
    return ([] as Item[]).concat(...this.#chunks)
  }

  add(item: Item): void {
    const { chunk, chunkIndex, position } = this.#placeOf(item)
    chunk.splice(position, 0, item)
    this.#chunks[chunkIndex] = chunk
    if (chunk.length > chunkLengthMax)
      this.#chunks.splice(chunkIndex + 1, 0, chunk.splice(chunkLengthMax / 2))
  }

  /** The item must be in the list. */
  delete(item: Item): void {
    const { chunk, chunkIndex, position } = this.#placeOf(item)
    chunk.splice(position, 1)
    if (chunk.length === 0) this.#chunks.splice(chunkIndex, 1)
  }

  /** Returns where the item is, or where it belongs. */
  #placeOf(item: Item): { chunk: Item[]; chunkIndex: number; position: number } {
    const address = this.#addressOf(item)
    const compare = (other: Item): number => compareAddresses(this.#addressOf(other), address)
    const nextChunk = partitionPoint(this.#chunks, (each) => compare(each[0] as Item) <= 0)
    const chunkIndex = Math.max(0, nextChunk - 1)
    const chunk = this.#chunks[chunkIndex] ?? []
    return { chunk, chunkIndex, position: partitionPoint(chunk, (each) => compare(each) < 0) }
  }
}

/** Finds the first index at which `isBefore` is false, by binary search. */
function partitionPoint<Item>(items: readonly Item[], isBefore: (item: Item) => boolean): number {
  let low = 0
  let high = items.length
  while (low < high) {
    const middle = (low + high) >> 1
    if (isBefore(items[middle] as Item)) low = middle + 1
    else high = middle
  }
  return low
}
