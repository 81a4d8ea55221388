/**
 * Measures a path's MTU by finding the largest probe that gets through. A randomly lost probe delays the result but
 * does not lower it.
 */

/** A probe size that is small enough for any working path. */
export const probeBytesMin = 128
/**
 * How many rounds of probes must confirm the measured MTU. With this many, only one search in 16 million
 * underestimates the MTU, even at 10 % packet loss in each direction.
 */
const confirmationsMin = 10

export class MtuSearch {
  /** The size in bytes of the largest probe that got a reply, or 0 if none has. */
  largest: number
  readonly #ceiling: number
  /**
   * How many more rounds of probes must confirm the MTU. A round confirms it if a probe of size `largest` is answered,
   * but a probe one byte larger is not.
   */
  #confirmations = 1
  #isFirst = true

  /**
   * `known` is the MTU that an earlier search found. If no probe larger than `known` is answered in the first round,
   * the search ends there.
   */
  constructor({ ceiling, known = 0 }: { readonly ceiling: number; readonly known?: number }) {
    this.#ceiling = ceiling
    this.largest = known
  }

  get isDone(): boolean {
    return this.largest >= this.#ceiling || this.#confirmations <= 0
  }

  /**
   * Returns the probe sizes for the next round, in descending order. Starting from the largest size that has worked,
   * it adds 1, 2, 4 and so on, up to the ceiling. Each round therefore at least halves the range left to search.
   */
  takeRound(): number[] {
    const { largest } = this
    const isFirst = this.#isFirst
    this.#isFirst = false
    if (largest === 0) return isFirst ? [this.#ceiling] : [this.#ceiling, probeBytesMin]
    const sizes = [largest, probeBytesMin]
    for (let step = 1; largest + step < this.#ceiling; step *= 2) sizes.unshift(largest + step)
    return [...new Set([this.#ceiling, ...sizes])]
  }

  answered(size: number): void {
    if (size === this.largest) this.#confirmations -= 1
    if (size <= this.largest) return
    this.largest = size
    this.#confirmations = confirmationsMin
  }
}
