/**
 * A digest of a set, in which each bucket holds the XOR of its items' hashes. Adding or removing an item takes O(1).
 */

import { fnv1aWithFinalizer } from '../text/fnv1a.ts'
import { syncLimits } from '../vocabulary/sync-message.ts'

interface XorSum {
  high: number
  low: number
}

export class Digest {
  readonly #buckets: XorSum[] = Array.from({ length: syncLimits.buckets }, () => ({
    high: 0,
    low: 0,
  }))
  readonly #root: XorSum = { high: 0, low: 0 }
  readonly #ids: readonly Set<string>[] = this.#buckets.map(() => new Set())
  /**
   * Caches `#root`, the digest over all buckets, as a string, because the agent reads it after every event. Reset to
   * undefined whenever the digest changes.
   */
  #rootText: string | undefined

  toggle(id: string, hash: string): void {
    const high = Number.parseInt(hash.slice(0, 8), 16)
    const low = Number.parseInt(hash.slice(8, 16), 16)
    this.#rootText = undefined
    const bucket = digestBucketOf(id)
    const ids = this.#ids[bucket]
    if (!ids?.delete(id)) ids?.add(id)
    for (const sum of [this.#root, this.#buckets[bucket]]) {
      if (!sum) continue
      sum.high = (sum.high ^ high) >>> 0
      sum.low = (sum.low ^ low) >>> 0
    }
  }

  get root(): string {
    this.#rootText ??= formatSum(this.#root)
    return this.#rootText
  }

  ids(bucket: number): Iterable<string> {
    return this.#ids[bucket] ?? []
  }

  get buckets(): readonly string[] {
    return this.#buckets.map(formatSum)
  }
}

/** Returns the index of the digest bucket to which `id` belongs. Every node must compute the same index. */
export const digestBucketOf = (id: string): number => fnv1aWithFinalizer(id) % syncLimits.buckets

/** Hashes a string to 16 hex digits, for items without a hash of their own. Not cryptographic. */
export const nonCryptographicHash = (text: string): string =>
  hex(fnv1aWithFinalizer(text)) + hex(fnv1aWithFinalizer(text, 0x9747b28c))

const formatSum = (sum: XorSum): string => hex(sum.high) + hex(sum.low)
const hex = (word: number): string => word.toString(16).padStart(8, '0')
