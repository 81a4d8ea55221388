/**
 * Remembers the agent's own route writes until the monitor process, which passes on kernel notifications, has caught up
 * with them. The log is used to discard a late notification about a route that the agent has since rewritten.
 */

import { routeKeyString } from '../../core/kernel/fib-view.ts'
import type { KernelRoute } from '../../core/kernel/route.ts'
import type { RouteWriteOutcome } from './route-writer.ts'

/**
 * The maximum number of route writes in the log. Beyond that, the oldest are dropped. The log grows this large only
 * while the netlink monitor is paused.
 */
const maxLoggedWrites = 65_536

type WriteBatch = Pick<RouteWriteOutcome, 'firstSeq' | 'results'>

interface LoggedBatch extends WriteBatch {
  readonly lastSeq: number
  /** The last successful write for each route key. Built lazily, because it is rarely needed. */
  lastWriteByRouteKey: Map<string, { readonly seq: number; readonly added: boolean }> | undefined
}

export class LogOfOwnRouteWrites {
  #entries: LoggedBatch[] = []
  #writeCount = 0
  /** The sequence number of the last write that was dropped from this log before its kernel notification arrived. */
  #lastEvictedSeq: number | undefined

  record({ firstSeq, results }: WriteBatch): void {
    const lastSeq = (firstSeq + results.length - 1) >>> 0
    this.#entries.push({ firstSeq, results, lastSeq, lastWriteByRouteKey: undefined })
    this.#writeCount += results.length
    while (this.#writeCount > maxLoggedWrites && this.#entries.length > 1) this.#evictOldest()
  }

  /**
   * Called when the kernel's notification of our write number `seq` arrives. Drops the log entries up to that write.
   */
  acknowledgeUpTo(seq: number): void {
    while (this.#entries[0] && !isSeqBefore(seq, this.#entries[0].lastSeq))
      this.#removeOldestEntry()
    if (this.#lastEvictedSeq !== undefined && !isSeqBefore(seq, this.#lastEvictedSeq))
      this.#lastEvictedSeq = undefined
  }

  /**
   * Empties this log of the agent's route writes. Used when the kernel's notifications of those writes may have been
   * lost.
   */
  invalidate(): void {
    while (this.#entries.length > 0) this.#evictOldest()
  }

  get unacknowledgedCount(): number {
    return this.#writeCount
  }

  /**
   * True if this log still holds every write after sequence number `seq`. Only then is the result of `supersedes`
   * reliable.
   */
  hasAllWritesSince(seq: number): boolean {
    return this.#lastEvictedSeq === undefined || !isSeqBefore(seq, this.#lastEvictedSeq)
  }

  /**
   * True if the agent replaced or removed `route` in a write after sequence number `seq`. Such a write makes an
   * earlier kernel notification about the route obsolete.
   */
  supersedes(route: KernelRoute, seq: number): boolean {
    for (const entry of this.#entries) {
      if (!isSeqBefore(seq, entry.lastSeq)) continue
      entry.lastWriteByRouteKey ??= indexWritesByRouteKey(entry)
      const write = entry.lastWriteByRouteKey.get(routeKeyString(route))
      if (write && isSeqBefore(seq, write.seq) && (write.added || route.owned)) return true
    }
    return false
  }

  #evictOldest(): void {
    this.#lastEvictedSeq = this.#entries[0]?.lastSeq
    this.#removeOldestEntry()
  }

  #removeOldestEntry(): void {
    this.#writeCount -= this.#entries.shift()?.results.length ?? 0
  }
}

function indexWritesByRouteKey({
  firstSeq,
  results,
}: WriteBatch): Exclude<LoggedBatch['lastWriteByRouteKey'], undefined> {
  const index = new Map<string, { seq: number; added: boolean }>()
  for (const [position, { change, outcome }] of results.entries()) {
    if (outcome !== 'done') continue
    const seq = (firstSeq + position) >>> 0
    index.set(routeKeyString(change.key), { seq, added: change.type === 'add' })
  }
  return index
}

/** Compares 32-bit sequence numbers, allowing for wraparound. */
const isSeqBefore = (a: number, b: number): boolean => ((a - b) | 0) < 0
