/** Keeps a separate ledger of published records and tombstones for each side of a network partition. */

import type { RecordOrTombstone, SignedEntry } from '../../src/core/records/record.ts'
import { PublishedRecords } from './published-records.ts'

export class PublishedRecordsPerPartition {
  readonly #isIgnored: (body: RecordOrTombstone) => boolean
  #byGroup = new Map<number, PublishedRecords>()

  /**
   * `isIgnored` returns true for the node records and tombstones to ignore, such as those with a revoked certificate.
   */
  constructor(isIgnored: (body: RecordOrTombstone) => boolean) {
    this.#isIgnored = isIgnored
  }

  forGroup(group: number): PublishedRecords {
    const ledger = this.#byGroup.get(group) ?? new PublishedRecords(this.#isIgnored)
    this.#byGroup.set(group, ledger)
    return ledger
  }

  all(): Iterable<readonly [number, PublishedRecords]> {
    return this.#byGroup
  }

  /**
   * Called when the network splits into `groups` partitions. Each partition starts with all records published so far,
   * and then sees only its own updates.
   */
  split(groups: number): void {
    const before = this.#mergedLog()
    const parts = Array.from(
      { length: groups },
      (_, group) => [group, this.#copyOf(before)] as const,
    )
    this.#byGroup = new Map(parts)
  }

  merge(): void {
    this.#byGroup = new Map([[0, this.#mergedLog()]])
  }

  /**
   * Discards the entries that exist only in memory. `storedBy` returns what the hosts of one network partition have on
   * disk.
   */
  keepOnlyStored(storedBy: (group: number) => Iterable<SignedEntry>): void {
    for (const [group, ledger] of this.#byGroup) {
      this.#byGroup.set(group, ledger.copyWithOnly(storedBy(group)))
    }
  }

  #mergedLog(): PublishedRecords {
    const joined = new PublishedRecords(this.#isIgnored)
    for (const ledger of this.#byGroup.values()) joined.merge(ledger)
    return joined
  }

  #copyOf(ledger: PublishedRecords): PublishedRecords {
    const copy = new PublishedRecords(this.#isIgnored)
    copy.merge(ledger)
    return copy
  }
}
