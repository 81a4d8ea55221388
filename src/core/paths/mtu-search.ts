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
  largestAnswered: number
  readonly #ceiling: number
  /**
   * How many more rounds of probes must confirm the MTU. A round confirms it if a probe of size `largestAnswered` is
   * answered, but a probe one byte larger is not.
   */
  #confirmationsLeft = 1
  #isFirstRound = true

  /** `known` is the MTU from an earlier search. The search ends after one round if no larger probe gets through. */
  constructor({ ceiling, known = 0 }: { readonly ceiling: number; readonly known?: number }) {
    this.#ceiling = ceiling
    this.largestAnswered = known
  }

  get isDone(): boolean {
    return this.largestAnswered >= this.#ceiling || this.#confirmationsLeft <= 0
  }

  /**
   * Returns the probe sizes for the next round, in descending order. The new sizes are `largestAnswered` plus 1, 2, 4
   * and so on, up to the ceiling. Each round therefore at least halves the range left to search.
   */
  nextProbeSizes(): number[] {
    const { largestAnswered } = this
    const isFirst = this.#isFirstRound
    this.#isFirstRound = false
    if (largestAnswered === 0) return isFirst ? [this.#ceiling] : [this.#ceiling, probeBytesMin]
    const sizes = [largestAnswered, probeBytesMin]
    for (let step = 1; largestAnswered + step < this.#ceiling; step *= 2)
      sizes.unshift(largestAnswered + step)
    return [...new Set([this.#ceiling, ...sizes])]
  }

  recordReply(size: number): void {
    if (size === this.largestAnswered) this.#confirmationsLeft -= 1
    if (size <= this.largestAnswered) return
    this.largestAnswered = size
    this.#confirmationsLeft = confirmationsMin
  }
}
