/** Builds, signs, stores and publishes this node's own record, at a limited rate. */

import type { Trust } from '../admission/trust.ts'
import type { Tenure } from '../claims/tenure.ts'
import type { Uplink } from '../kernel/uplink.ts'
import type { Lists } from '../lists/lists.ts'
import type { OwnRecord, RecordContents } from '../records/own-record.ts'
import type { OwnStore } from '../records/own-state.ts'
import { fullMeshMax } from '../records/peers.ts'
import { type Body, type Entry, tombstoneOf } from '../records/record.ts'
import type { RecordMap } from '../records/record-map.ts'
import type { Context } from '../step/context.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'

/** Minimum time between two publications, so that a burst of changes is published once. */
const publishMs = 20
/** Minimum time between two publications about contested prefixes. */
const witnessMs = 10_000
const witnessSpreadMs = 500
/**
 * Minimum time between two answers to evictions. Nodes that received the eviction wait longer than this for the answer.
 */
const refuteMs = 1_000

export interface PublisherWorld {
  readonly records: RecordMap
  readonly trust: Trust
  readonly store: OwnStore
  readonly tenure: Tenure
  readonly lists: Pick<Lists, 'seal'>
  /** Collects what other parts want in the record. They complete pending changes first. */
  contents(): RecordContents
  published(): void
  /** Passes a record on by comparisons. */
  spreadSoon(): void
}

export class Publisher {
  readonly own: OwnRecord
  readonly #context: Context
  readonly #world: PublisherWorld
  readonly #publishTimer: Timer
  readonly #witnessTimer: Timer
  readonly #calmTimer: Timer
  #publishedAt: Millis = Number.NEGATIVE_INFINITY
  #witnessedAt: Millis = Number.NEGATIVE_INFINITY
  #refutedAt: Millis = Number.NEGATIVE_INFINITY
  /** A record is waiting for its incarnation to be stored. */
  #isHeldBack = false

  constructor(context: Context, own: OwnRecord, world: PublisherWorld) {
    this.#context = context
    this.own = own
    this.#world = world
    this.#publishTimer = context.timer('publish', () => {
      this.#publish()
      world.published()
    })
    this.#witnessTimer = context.timer('witness', () => this.#bearWitness())
    this.#calmTimer = context.timer('calm-publish', () => this.#publishCalmly())
  }

  /** Publishes a change that is not urgent, such as the end of a report. */
  publishCalmlyIn(delayMs: Millis): void {
    this.#calmTimer.dueIn(delayMs)
  }

  /** True if the current claims are published, so that others can have objected to them. */
  get isSettled(): boolean {
    const isPending = this.#isHeldBack || this.#publishTimer.isSet
    return !isPending || !Number.isFinite(this.#publishedAt)
  }

  /** Called when this node's state is on the disk. Publishes a record that waited for its incarnation. */
  stored(): void {
    if (!this.#isHeldBack) return
    this.#isHeldBack = false
    this.soon()
  }

  /** Called with the addresses at which peers reach this host. */
  relocate(uplink: Uplink): void {
    const isMoved = this.own.relocate(uplink)
    const { name, lack = { type: 'none' } } = uplink
    const nextHops = uplink.nextHops.map(({ text }) => text)
    this.#context.markMet('uplink')
    this.#context.report('uplink', nextHops.length === 0 && { code: 'uplink-missing', lack })
    if (!isMoved) return
    this.#context.wake('record')
    if (nextHops.length > 0) this.#context.note({ code: 'uplink-located', name, nextHops })
  }

  soon(): void {
    if (this.#publishTimer.isSet) return
    this.#publishTimer.dueAt(Math.max(this.#context.now, this.#publishedAt + publishMs))
  }

  #publish(): void {
    if (!this.#write('gossip')) return
    this.#publishedAt = this.#context.now
  }

  /** Publishes a change that is not urgent. In a large cluster only comparisons spread it. */
  #publishCalmly(): void {
    if (this.#world.records.size <= fullMeshMax) this.#publish()
    else this.#write('comparing')
  }

  witnessSoon(): void {
    const { now, rng } = this.#context
    const waitMs = Math.max(0, this.#witnessedAt + witnessMs - now)
    this.#witnessTimer.dueIn(waitMs + witnessSpreadMs * rng())
  }

  /**
   * Publishes what this node knows about contested prefixes. All nodes do that at the same time, so in a large cluster
   * only comparisons spread it: each node gets each record once, and nobody can make the cluster send more.
   */
  #bearWitness(): void {
    this.#witnessedAt = this.#context.now
    this.#publishCalmly()
  }

  /** Called when other nodes report this one missing. */
  refuteAbsence(by: readonly string[]): void {
    this.own.refuteAbsence()
    const { incarnation } = this.own
    this.#context.note({ code: 'missed-by-others', incarnation, by })
    this.soon()
  }

  /** Supersedes an entry about this node that it did not write. */
  refute(foreign: Body, what: 'eviction' | 'older-self' | 'twin'): void {
    const { now, isInSync } = this.#context
    // Gossip does not return to a host with the sender's identity. A twin gets the answer by comparison.
    this.#world.spreadSoon()
    if (!this.own.refute(foreign, what === 'twin', now)) return
    this.#context.note({ code: 'refuted', incarnation: this.own.incarnation, what })
    if (!isInSync || this.#publishTimer.isSet) return
    // Repeated evictions must not make this node publish without limit.
    this.#refutedAt = Math.max(now, this.#refutedAt + refuteMs)
    this.#publishTimer.dueAt(this.#refutedAt)
  }

  /** Returns the tombstone. */
  leave(): Entry {
    const { trust } = this.#world
    const { config } = this.#context
    const last = config.seal(this.own.record(this.#world.contents()))
    const entry = config.seal(
      tombstoneOf(last, { reason: 'left', author: config.self, ...trust.shown }),
    )
    this.#take(entry)
    this.#context.emit({ type: 'publish', entry })
    return entry
  }

  #write(by: 'gossip' | 'comparing'): boolean {
    const { store, tenure, lists } = this.#world
    // A node that is not ready publishes nothing. Its changes are kept.
    if (!this.#context.isReady) return false
    // The incarnation must be stored before any node sees the record. Otherwise the node could publish a different
    // record with the same version after a crash.
    if (store.stored.incarnation < this.own.incarnation) {
      this.#isHeldBack = true
      store.changed()
      return false
    }
    const entry = lists.seal(this.own.record(this.#world.contents()))
    this.#take(entry)
    if (by === 'gossip') this.#context.emit({ type: 'publish', entry })
    else this.#world.spreadSoon()
    tenure.published(this.#context.now)
    this.#context.wake('claims')
    return true
  }

  #take(entry: Entry): void {
    this.own.written(entry)
    this.#world.store.changed()
    this.#world.records.merge({ entry, remainMs: Number.POSITIVE_INFINITY }, this.#context.now)
  }
}
