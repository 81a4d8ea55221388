/** Stores the records of other nodes, so that a restart begins with what this run knew. */

import type { StoredState } from '../effect.ts'
import type { ProblemReport } from '../event.ts'
import type { Context } from '../step/context.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import type { Carried } from '../sync-message.ts'
import { isListChange, recordIn } from './record.ts'
import type { RecordChange, RecordMap } from './record-map.ts'

/** Containers come and go all the time in a large cluster, and each write stores all records. */
const listsStoreMs = 60_000
/** More records are stored less often, so that the disk's load does not grow with the cluster. */
const recordsPerWrite = 256
/** Delay between attempts, because nothing signals that the disk is writable again. */
const retryMs = 5_000

export class RecordCache {
  readonly #context: Context
  readonly #records: RecordMap
  readonly #storeTimer: Timer
  readonly #tombstoneTimer: Timer

  constructor(context: Context, records: RecordMap) {
    this.#context = context
    this.#records = records
    this.#storeTimer = context.timer('remember', () => this.#store())
    this.#tombstoneTimer = context.timer('tombstone', () => records.collect(context.now))
  }

  restore({ own, known }: StoredState, isRefused: (carried: Carried) => boolean): void {
    const { config, now } = this.#context
    const records = this.#records
    const ownEntries = own.entry ? [{ entry: own.entry, remainMs: Number.POSITIVE_INFINITY }] : []
    for (const carried of [...known, ...ownEntries]) {
      const { body } = carried.entry
      const isOwn = body.origin === config.self
      if (body.cluster !== config.cluster) continue
      if (!(isOwn && body.kind === 'record') && isRefused(carried)) continue
      if (isOwn || records.get(body.origin) || records.hasRoom(body.kind))
        records.merge(carried, now)
    }
  }

  changed(change: RecordChange): void {
    const { node, before, after, fences } = change
    const { self, timing } = this.#context.config
    if (before?.body.kind === 'tombstone' || after?.body.kind === 'tombstone')
      this.#tombstoneTimer.dueAt(this.#records.nextExpiry())
    if (node === self && fences.length === 0) return
    // A stored list counts only if the stored record names it.
    const hasNewList =
      (recordIn(after)?.lists?.length ?? 0) > (recordIn(before)?.lists?.length ?? 0)
    if (isListChange(change) && !hasNewList) this.#storeTimer.dueIn(listsStoreMs)
    else this.storeSoon(timing.rememberMs)
  }

  reported({ code, active }: ProblemReport): void {
    if (active && code === 'store-unwritable') this.#storeTimer.dueIn(retryMs)
  }

  /** `delayMs` holds for a small cluster. */
  storeSoon(delayMs: Millis): void {
    this.#storeTimer.dueIn(delayMs * Math.max(1, this.#records.size / recordsPerWrite))
  }

  /** This node's record is stored separately. Its tombstones are kept for their fences. */
  #store(): void {
    const { config, now } = this.#context
    const known = this.#records
      .allCarried(now)
      .filter(({ entry: { body } }) => body.origin !== config.self || body.kind === 'tombstone')
    this.#context.emit({ type: 'persist-known', known })
  }
}
