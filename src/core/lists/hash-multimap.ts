/**
 * Maps 32-bit hashes to integers, several for each. It is made of typed arrays, because a `Map` takes four times the
 * memory, and blocks the process while it grows.
 */

const bucketMask = 2 ** 16 - 1
/** An entry is three integers. Offset 0 ends a chain. */
const field = { hash: 0, value: 1, next: 2, count: 3 } as const

export class HashMultimap {
  /** Untouched pages of memory cost nothing, so a small map stays small. */
  readonly #buckets = new Int32Array(bucketMask + 1)
  #entries = new Int32Array(64 * field.count)
  #end: number = field.count
  #freeEntry = 0

  get(hash: number): number[] {
    const values: number[] = []
    for (let at = this.#buckets[hash & bucketMask] ?? 0; at; at = this.#read(at + field.next))
      if (this.#read(at + field.hash) === (hash | 0)) values.push(this.#read(at + field.value))
    return values
  }

  add(hash: number, value: number): void {
    const entry = this.#freeEntry || this.#end
    if (this.#freeEntry) this.#freeEntry = this.#read(entry + field.next)
    else this.#end += field.count
    if (this.#end > this.#entries.length) {
      const larger = new Int32Array(2 * this.#entries.length)
      larger.set(this.#entries)
      this.#entries = larger
    }
    this.#entries[entry + field.hash] = hash
    this.#entries[entry + field.value] = value
    this.#entries[entry + field.next] = this.#buckets[hash & bucketMask] ?? 0
    this.#buckets[hash & bucketMask] = entry
  }

  delete(hash: number, value: number): void {
    let previous = 0
    for (let at = this.#buckets[hash & bucketMask] ?? 0; at; at = this.#read(at + field.next)) {
      if (this.#read(at + field.hash) === (hash | 0) && this.#read(at + field.value) === value) {
        if (previous) this.#entries[previous + field.next] = this.#read(at + field.next)
        else this.#buckets[hash & bucketMask] = this.#read(at + field.next)
        this.#entries[at + field.next] = this.#freeEntry
        this.#freeEntry = at
        return
      }
      previous = at
    }
  }

  #read(offset: number): number {
    return this.#entries[offset] ?? 0
  }
}
