/**
 * Compares the wall clocks of peers with this host's. A clock that is far from most others is not trusted, including
 * this host's own.
 */

import type { NodeId } from '../records/record.ts'
import type { Millis } from '../step/rng.ts'

/** A clock that differs from the cluster's median by more than this is reported as wrong. */
const skewMsMax = 5_000

interface ClockReading {
  /** Milliseconds by which the peer's clock is ahead. Negative if it is behind. */
  readonly aheadMs: number
  /**
   * True if the measurement is trusted. A clock that seems far behind must be measured twice, because the first
   * message may have been delayed.
   */
  readonly isTrusted: boolean
  /**
   * No clock message is sent to the peer before this time. Requests and replies look the same, so without this pause
   * the two nodes would answer each other forever.
   */
  readonly quietUntil: Millis
}

export class PeerClockOffsets {
  readonly #readings = new Map<NodeId, ClockReading>()
  /** The cached median of the offsets between peers' clocks and ours. Cleared when `#readings` changes. */
  #cachedMedian: number | undefined

  /**
   * Records a peer's clock offset. Returns true if we should reply with our own time.
   *
   * Our reply prompts the peer to send its time again. We need a second reading if the first shows the peer's clock
   * far behind ours, because the first message may just have been delayed.
   */
  recordOffset(peer: NodeId, aheadMs: number, now: Millis): boolean {
    const before = this.#readings.get(peer)
    const isTrusted = before !== undefined || aheadMs >= -skewMsMax
    const shouldSendOwnTime = before?.isTrusted ? now >= before.quietUntil : !isTrusted
    this.#readings.set(peer, {
      // Keep the highest reading, because a delayed message makes a clock look behind, never ahead.
      aheadMs: Math.max(aheadMs, before?.aheadMs ?? aheadMs),
      isTrusted,
      quietUntil: shouldSendOwnTime ? now + skewMsMax : (before?.quietUntil ?? now),
    })
    this.#cachedMedian = undefined
    return shouldSendOwnTime
  }

  /**
   * True if the peer's clock appears to be more than `skewMsMax` behind the clock that is furthest ahead. The clock
   * furthest ahead is the best reference, because message delays can only make a clock appear behind.
   */
  seemsBehind(peer: NodeId): boolean {
    const fastest = Math.max(0, ...[...this.#readings.values()].map(({ aheadMs }) => aheadMs))
    return (this.#readings.get(peer)?.aheadMs ?? fastest) < fastest - skewMsMax
  }

  handleDisconnect(peer: NodeId): void {
    this.#readings.delete(peer)
    this.#cachedMedian = undefined
  }

  /**
   * How far this host's clock is ahead of the median of the known clocks, in ms. Negative if it is behind, and 0 if
   * the difference is small.
   */
  get ownAheadMs(): number {
    const offsetMs = -this.#medianOffsetMs
    return Math.abs(offsetMs) > skewMsMax ? offsetMs : 0
  }

  /** How far the peer's clock is ahead of the median of the nodes' clocks. 0 if the difference is small or unknown. */
  aheadMs(peer: NodeId): number {
    const reading = this.#readings.get(peer)
    const ahead = reading?.isTrusted ? reading.aheadMs - this.#medianOffsetMs : 0
    return Math.abs(ahead) > skewMsMax ? ahead : 0
  }

  get #medianOffsetMs(): number {
    this.#cachedMedian ??= this.#computeMedian()
    return this.#cachedMedian
  }

  /**
   * Returns the median clock offset. With an even number of clocks, picks the middle value that is closer to this
   * host's clock.
   */
  #computeMedian(): number {
    const trustedReadings = [...this.#readings.values()].filter(({ isTrusted }) => isTrusted)
    const all = [0, ...trustedReadings.map(({ aheadMs }) => aheadMs)].sort((a, b) => a - b)
    const low = all[(all.length - 1) >> 1] ?? 0
    const high = all[all.length >> 1] ?? 0
    return Math.abs(low) <= Math.abs(high) ? low : high
  }
}
