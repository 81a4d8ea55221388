/** Saves other nodes' records to disk, so that the agent still knows them after a restart. */

import type { AgentContext } from '../step/agent-context.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import type { StoredState } from '../vocabulary/effect.ts'
import type { ProblemReport } from '../vocabulary/event.ts'
import type { SignedEntryWithTtl } from '../vocabulary/sync-message.ts'
import { haveOnlyContainerListsChanged, recordUnlessTombstone } from './record.ts'
import type { RecordChange, RecordMap } from './record-map.ts'

/**
 * The write delay when only the nodes' container lists have changed. It is long, because the lists change constantly
 * in a large cluster and each write stores all records.
 */
const listChangeWriteDelayMs = 60_000
/**
 * Each write stores all records. With more records than this, the delay between writes grows in proportion, so that
 * the disk load stays constant.
 */
const delayScalingThreshold = 256
/**
 * Delay before a failed write is retried. A timer is needed, because nothing signals that the disk is writable again.
 */
const writeRetryDelayMs = 5_000

export class RecordDiskCache {
  readonly #context: AgentContext
  readonly #records: RecordMap
  readonly #storeTimer: Timer
  readonly #tombstoneTimer: Timer

  constructor(context: AgentContext, records: RecordMap) {
    this.#context = context
    this.#records = records
    this.#storeTimer = context.createTimer('remember', () => this.#store())
    this.#tombstoneTimer = context.createTimer('tombstone', () =>
      records.removeExpiredTombstones(context.now),
    )
  }

  restore({ own, known }: StoredState, isRefused: (carried: SignedEntryWithTtl) => boolean): void {
    const { config, now } = this.#context
    const records = this.#records
    const ownEntries = own.entry ? [{ entry: own.entry, remainMs: Number.POSITIVE_INFINITY }] : []
    for (const carried of [...known, ...ownEntries]) {
      const { body } = carried.entry
      const isOwn = body.origin === config.self
      if (body.cluster !== config.cluster) continue
      // Remove a refused entry from the disk at once. This node's next record has the new key, and would vouch for it.
      if (!(isOwn && body.kind === 'record') && isRefused(carried)) this.storeSoon(0)
      else if (isOwn || records.get(body.origin) || records.hasRoom(body.kind))
        records.merge(carried, now)
    }
  }

  handleRecordChange(change: RecordChange): void {
    const { node, before, after, fences } = change
    const { self, timing } = this.#context.config
    if (before?.body.kind === 'tombstone' || after?.body.kind === 'tombstone')
      this.#tombstoneTimer.dueAt(this.#records.nextExpiry())
    if (node === self && fences.length === 0) return
    // Save the record promptly if it has a new kind of container list. A restart restores only the lists that the
    // saved record names.
    const hasNewList =
      (recordUnlessTombstone(after)?.lists.length ?? 0) >
      (recordUnlessTombstone(before)?.lists.length ?? 0)
    if (haveOnlyContainerListsChanged(change) && !hasNewList)
      this.#storeTimer.dueIn(listChangeWriteDelayMs)
    else this.storeSoon(timing.rememberMs)
  }

  handleProblemReport({ code, active }: ProblemReport): void {
    if (active && code === 'store-unwritable') this.#storeTimer.dueIn(writeRetryDelayMs)
  }

  /**
   * Schedules a write of the cached node records to disk. In a large cluster, `delayMs` is scaled up in proportion to
   * the number of records.
   */
  storeSoon(delayMs: Millis): void {
    this.#storeTimer.dueIn(delayMs * Math.max(1, this.#records.size / delayScalingThreshold))
  }

  /**
   * All records and tombstones, except this node's own record, which has a separate file. A tombstone from an earlier
   * eviction of this node is included, because it shows which prefixes were released.
   */
  get entriesToStore(): SignedEntryWithTtl[] {
    const { config, now } = this.#context
    return this.#records
      .allEntriesWithTtl(now)
      .filter(({ entry: { body } }) => body.origin !== config.self || body.kind === 'tombstone')
  }

  #store(): void {
    this.#context.emit({ type: 'persist-known', known: this.entriesToStore })
  }
}
