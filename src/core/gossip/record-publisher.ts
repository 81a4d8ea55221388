/** Builds, signs, stores and publishes this node's own record, at a limited rate. */

import type { TrustStore } from '../admission/trust-store.ts'
import type { OwnershipTracker } from '../claims/ownership-tracker.ts'
import type { Uplink } from '../kernel/uplink.ts'
import type { ContainerListReplicator } from '../lists/container-list-replicator.ts'
import { fullMeshNodeLimit } from '../records/connected-peers.ts'
import type { OwnRecord, PartialNodeRecord } from '../records/own-record.ts'
import type { OwnStateStore } from '../records/own-state-store.ts'
import { createTombstoneFor, type RecordOrTombstone, type SignedEntry } from '../records/record.ts'
import type { RecordMap } from '../records/record-map.ts'
import type { AgentContext } from '../step/agent-context.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'

/**
 * Minimum time between two publications of this node's record, so that a burst of changes produces only one new
 * record.
 */
const publishIntervalMsMin = 20
/** Nodes settle disputes over prefixes by voting. This node publishes its votes at most this often. */
const voteIntervalMsMin = 10_000
const voteJitterMs = 500
/**
 * The minimum interval between the records that this node publishes to prove that it is alive after an eviction. The
 * delay is safe, because other nodes wait longer than this interval before they apply an eviction.
 */
const refuteIntervalMsMin = 1_000

export interface RecordPublisherDeps {
  readonly records: RecordMap
  readonly trust: TrustStore
  readonly store: OwnStateStore
  readonly holderTracker: OwnershipTracker
  readonly lists: Pick<ContainerListReplicator, 'signWithLists'>
  /**
   * Collects the fields of this node's record from the agent's other components. Each component applies its pending
   * changes first.
   */
  collectRecordFields(): PartialNodeRecord
  onPublished(): void
  /** Schedules an early anti-entropy round, so that peers get this node's record sooner. */
  scheduleEarlyRound(): void
}

export class RecordPublisher {
  readonly own: OwnRecord
  readonly #context: AgentContext
  readonly #deps: RecordPublisherDeps
  readonly #publishTimer: Timer
  readonly #voteTimer: Timer
  readonly #nonUrgentTimer: Timer
  #publishedAt: Millis = Number.NEGATIVE_INFINITY
  #votesPublishedAt: Millis = Number.NEGATIVE_INFINITY
  #refutedAt: Millis = Number.NEGATIVE_INFINITY
  /**
   * True while this node's record cannot be published, because its new incarnation number (part of the record's
   * version) is not on disk yet.
   */
  #isAwaitingDiskWrite = false

  constructor(context: AgentContext, own: OwnRecord, deps: RecordPublisherDeps) {
    this.#context = context
    this.own = own
    this.#deps = deps
    this.#publishTimer = context.createTimer('publish', () => {
      this.#publish()
      deps.onPublished()
    })
    this.#voteTimer = context.createTimer('witness', () => this.#publishVotes())
    this.#nonUrgentTimer = context.createTimer('calm-publish', () => this.#publishNonUrgent())
  }

  /** Schedules the publication of a non-urgent change, such as a withdrawn failure report. */
  scheduleNonUrgentPublish(delayMs: Millis): void {
    this.#nonUrgentTimer.dueIn(delayMs)
  }

  /** True if no update to this node's record is waiting to be published, or if the record has never been published. */
  get isFullyPublished(): boolean {
    const isPending = this.#isAwaitingDiskWrite || this.#publishTimer.isSet
    return !isPending || !Number.isFinite(this.#publishedAt)
  }

  /** Called when this node's state has been written to disk. Resumes a publication that was waiting for the write. */
  handleStateStored(): void {
    if (!this.#isAwaitingDiskWrite) return
    this.#isAwaitingDiskWrite = false
    this.schedulePublish()
  }

  /**
   * Updates this node's record with the addresses at which peers reach this host. Reports a problem if there are none.
   */
  updateUplink(uplink: Uplink): void {
    const isMoved = this.own.setUplink(uplink)
    const { name, lack = { type: 'none' } } = uplink
    const nextHops = uplink.nextHops.map(({ text }) => text)
    this.#context.markMet('uplink')
    this.#context.reportProblems(
      'uplink',
      (nextHops.length === 0 || lack.type === 'down') && { code: 'uplink-missing', lack },
    )
    if (!isMoved) return
    this.#context.wake('record')
    if (nextHops.length > 0) this.#context.note({ code: 'uplink-located', name, nextHops })
  }

  schedulePublish(): void {
    if (this.#publishTimer.isSet) return
    this.#publishTimer.dueAt(Math.max(this.#context.now, this.#publishedAt + publishIntervalMsMin))
  }

  #publish(): void {
    if (!this.#signAndSpread('gossip')) return
    this.#publishedAt = this.#context.now
  }

  /**
   * Publishes a non-urgent change to this node's record. In a large cluster the record is not gossiped, and peers get
   * it through anti-entropy sync instead.
   */
  #publishNonUrgent(): void {
    if (this.#deps.records.size <= fullMeshNodeLimit) this.#publish()
    else this.#signAndSpread('comparing')
  }

  scheduleVotePublish(): void {
    const { now, rng } = this.#context
    const waitMs = Math.max(0, this.#votesPublishedAt + voteIntervalMsMin - now)
    this.#voteTimer.dueIn(waitMs + voteJitterMs * rng())
  }

  /**
   * Publishes this node's votes on who holds each disputed prefix.
   *
   * In a large cluster, the votes spread by periodic anti-entropy instead of gossip. All nodes vote at the same time,
   * so gossiping the votes could flood the cluster.
   */
  #publishVotes(): void {
    this.#votesPublishedAt = this.#context.now
    this.#publishNonUrgent()
  }

  /**
   * Called when other nodes report this node as unreachable. Proves that it is alive by republishing its record with a
   * higher incarnation number.
   */
  refuteFailureReports(by: readonly string[]): void {
    this.own.refuteFailureReports()
    const { incarnation } = this.own
    this.#context.note({ code: 'missed-by-others', incarnation, by })
    this.schedulePublish()
  }

  /** Publishes a newer record, to override an entry that someone else wrote about this node, such as an eviction. */
  refute(foreign: RecordOrTombstone, what: 'eviction' | 'older-self' | 'twin'): void {
    const { now, isInSync } = this.#context
    // Schedule anti-entropy, so that our record also reaches a host that is using our node id. Gossip would skip such
    // a host, taking it for the message's author.
    this.#deps.scheduleEarlyRound()
    if (!this.own.refute(foreign, what === 'twin', now)) return
    this.#context.note({ code: 'refuted', incarnation: this.own.incarnation, what })
    if (!isInSync || this.#publishTimer.isSet) return
    // Rate-limit the records that prove this node is alive. Otherwise repeated evictions could make it flood the
    // cluster.
    this.#refutedAt = Math.max(now, this.#refutedAt + refuteIntervalMsMin)
    this.#publishTimer.dueAt(this.#refutedAt)
  }

  /** Publishes this node's tombstone and returns it. */
  publishTombstone(): SignedEntry {
    const { trust } = this.#deps
    const { config } = this.#context
    const last = config.signEntry(this.own.buildNextRecord(this.#deps.collectRecordFields()))
    const entry = config.signEntry(
      createTombstoneFor(last, { reason: 'left', author: config.self, ...trust.certificateField }),
    )
    this.#storeOwnEntry(entry)
    this.#context.emit({ type: 'publish', entry })
    return entry
  }

  #signAndSpread(by: 'gossip' | 'comparing'): boolean {
    const { store, holderTracker, lists } = this.#deps
    // Wait until the agent meets all preconditions for publishing its record. Pending changes are not lost, because a
    // later record includes them.
    if (!this.#context.isReady) return false
    // Store the incarnation number before publishing. Otherwise a crash could make the node reuse a version for a
    // different record.
    if (store.stored.incarnation < this.own.incarnation) {
      this.#isAwaitingDiskWrite = true
      store.markChanged()
      return false
    }
    const entry = lists.signWithLists(this.own.buildNextRecord(this.#deps.collectRecordFields()))
    this.#storeOwnEntry(entry)
    if (by === 'gossip') this.#context.emit({ type: 'publish', entry })
    else this.#deps.scheduleEarlyRound()
    holderTracker.markVotesPublished(this.#context.now)
    this.#context.wake('claims')
    return true
  }

  #storeOwnEntry(entry: SignedEntry): void {
    this.own.setLatestEntry(entry)
    this.#deps.store.markChanged()
    this.#deps.records.merge({ entry, remainMs: Number.POSITIVE_INFINITY }, this.#context.now)
  }
}
