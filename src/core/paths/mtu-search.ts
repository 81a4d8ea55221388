/** Finds the largest probe that a path carries. A lost probe delays the result but does not lower it. */

/** Passes wherever anything does. */
export const probeBytesMin = 128
/** At 10 % loss each way, a size that passes goes unanswered this often in one of 16 million searches. */
const confirmationsMin = 10

export class MtuSearch {
  /** The largest size that was answered, or 0. */
  largest: number
  readonly #ceiling: number
  /** Answers to `largest` that the result still needs. Each follows an unanswered probe of one byte more. */
  #confirmations = 1
  #isFirst = true

  /** `known`: an earlier result. One round that finds nothing larger confirms it. */
  constructor({ ceiling, known = 0 }: { readonly ceiling: number; readonly known?: number }) {
    this.#ceiling = ceiling
    this.largest = known
  }

  get isDone(): boolean {
    return this.largest >= this.#ceiling || this.#confirmations <= 0
  }

  /** Returns the sizes for the next round, largest first. Each round finds the next bit of the result. */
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
