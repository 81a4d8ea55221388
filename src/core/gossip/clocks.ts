/**
 * Compares the wall clocks of peers with this host's. A clock that is far from most others is not trusted, including
 * this host's own.
 */

import type { NodeId } from '../records/record.ts'
import type { Millis } from '../step/rng.ts'

/** Larger differences within a cluster are reported. */
const skewMsMax = 5_000

interface Word {
  /** Milliseconds by which the peer's clock is ahead. Negative if it is behind. */
  readonly aheadMs: number
  /** A clock that seems to be behind may be due to a delayed message. It counts only after a second reading. */
  readonly counts: boolean
  /** An answer looks like a question, so this node sends no other before this time. */
  readonly quietUntil: Millis
}

export class Clocks {
  readonly #words = new Map<NodeId, Word>()
  /** The cached median, or undefined after a change. */
  #middle: number | undefined

  /**
   * Returns true if this node should send its clock again: as a question to a peer whose clock seems to be behind, or
   * as the answer to such a question.
   */
  read(peer: NodeId, aheadMs: number, now: Millis): boolean {
    const before = this.#words.get(peer)
    const counts = before !== undefined || aheadMs >= -skewMsMax
    const sends = before?.counts ? now >= before.quietUntil : !counts
    this.#words.set(peer, {
      // A delayed message makes a clock look behind, never ahead.
      aheadMs: Math.max(aheadMs, before?.aheadMs ?? aheadMs),
      counts,
      quietUntil: sends ? now + skewMsMax : (before?.quietUntil ?? now),
    })
    this.#middle = undefined
    return sends
  }

  /** Every reading so far may have been late. That also moves the median, so the fastest clock is the measure. */
  seemsBehind(peer: NodeId): boolean {
    const fastest = Math.max(0, ...[...this.#words.values()].map(({ aheadMs }) => aheadMs))
    return (this.#words.get(peer)?.aheadMs ?? fastest) < fastest - skewMsMax
  }

  disconnected(peer: NodeId): void {
    this.#words.delete(peer)
    this.#middle = undefined
  }

  /** Milliseconds by which this host's clock is ahead of most known clocks, or 0 if the difference is small. */
  get ownAheadMs(): number {
    const behind = -this.#most
    return Math.abs(behind) > skewMsMax ? behind : 0
  }

  /** Milliseconds by which the peer's clock is ahead of most others, or 0 if the difference is small or unknown. */
  aheadMs(peer: NodeId): number {
    const word = this.#words.get(peer)
    const ahead = word?.counts ? word.aheadMs - this.#most : 0
    return Math.abs(ahead) > skewMsMax ? ahead : 0
  }

  get #most(): number {
    this.#middle ??= this.#median()
    return this.#middle
  }

  /** With an even number of clocks, takes the middle one that is closer to this host's clock. */
  #median(): number {
    const words = [...this.#words.values()].filter(({ counts }) => counts)
    const all = [0, ...words.map(({ aheadMs }) => aheadMs)].sort((a, b) => a - b)
    const low = all[(all.length - 1) >> 1] ?? 0
    const high = all[all.length >> 1] ?? 0
    return Math.abs(low) <= Math.abs(high) ? low : high
  }
}
