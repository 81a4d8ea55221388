/** Seeded random numbers in independent streams. The same seed gives the same numbers on every machine. */

export class Random {
  #a: number
  #b: number
  #c: number
  #counter = 1

  /**
   * Uses sfc32 by Chris Doty-Humphrey, which is small, fast and passes PractRand. The first outputs are discarded,
   * because the seed is not yet well mixed into them.
   */
  constructor(seed: number) {
    this.#a = seed >>> 0
    this.#b = Math.floor(seed / 2 ** 32) >>> 0
    this.#c = 0x9e3779b9
    for (let turn = 0; turn < 16; turn += 1) this.#nextUint32()
  }

  /** Returns an independent generator. Drawing from it does not affect this generator. */
  fork(): Random {
    return new Random(this.#nextUint32() * 2 ** 21 + (this.#nextUint32() >>> 11))
  }

  /** Returns a number in [0, 1). */
  next(): number {
    return this.#nextUint32() / 2 ** 32
  }

  between(min: number, max: number): number {
    return min + this.next() * (max - min)
  }

  /** Returns a natural number below `count`. */
  below(count: number): number {
    return Math.floor(this.next() * count)
  }

  chance(probability: number): boolean {
    return this.next() < probability
  }

  bytes(count: number): Uint8Array {
    return Uint8Array.from({ length: count }, () => this.below(256))
  }

  shuffled<T>(items: readonly T[]): T[] {
    return this.sample(items, items.length)
  }

  /** `items` must not be empty. */
  pick<T>(items: readonly T[]): T {
    return items[this.below(items.length)] as T
  }

  /** Returns up to `count` of the items in random order. */
  sample<T>(items: readonly T[], count: number): T[] {
    const rest = [...items]
    const drawn: T[] = []
    while (rest.length > 0 && drawn.length < count) {
      const at = this.below(rest.length)
      const item = rest[at] as T
      const last = rest.pop() as T
      drawn.push(item)
      if (at < rest.length) rest[at] = last
    }
    return drawn
  }

  #nextUint32(): number {
    const word = (this.#a + this.#b + this.#counter) | 0
    this.#counter = (this.#counter + 1) | 0
    this.#a = this.#b ^ (this.#b >>> 9)
    this.#b = (this.#c + (this.#c << 3)) | 0
    this.#c = ((this.#c << 21) | (this.#c >>> 11)) + word
    return word >>> 0
  }
}
