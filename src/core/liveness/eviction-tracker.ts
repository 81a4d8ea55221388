/**
 * Evicts other nodes, either at the operator's request or because they are gone for good.
 *
 * A node is gone if its host has been down for a long time, or another node has taken over its IP address. A gone node
 * is evicted by the next live node in id order, and only while most nodes are alive. No majority is needed if the
 * orchestrator has deleted the host.
 *
 * An eviction is published at once but takes effect later, so that a live node has time to cancel its own eviction. A
 * node that responds to us is never evicted.
 */

import type { TrustStore } from '../admission/trust-store.ts'
import { type ConnectedPeers, fullMeshNodeLimit } from '../records/connected-peers.ts'
import {
  compareRecordVersions,
  createTombstoneFor,
  isRecord,
  type NodeId,
  type NodeRecord,
  recordLimits,
  type SignedEntry,
  type Tombstone,
} from '../records/record.ts'
import type { RecordDiskCache } from '../records/record-disk-cache.ts'
import type { EntrySender, RecordMap } from '../records/record-map.ts'
import { sortedIndexOf } from '../records/sorted-node-ids.ts'
import type { AgentContext } from '../step/agent-context.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import type { SignedEntryWithTtl } from '../vocabulary/sync-message.ts'
import { isAgentOrHostDown } from './failure-report-store.ts'
import type { HostInventory } from './host-inventory.ts'
import type { LivenessTracker, NodeOutage } from './liveness-tracker.ts'

/**
 * How long to postpone evicting a node that has not been reported as down yet. A short wait is enough: if the node
 * really is down, failure reports arrive within seconds.
 */
const postponeEvictionMs = 5_000
/**
 * How long to wait before evicting a node whose host appears to have been reinstalled. The wait guards against false
 * reports that the node is down.
 */
const reinstalledHostWaitMs = 5_000
/**
 * The least time that an evicted node gets to prove that it is alive, as a fraction of `tenureMs`. With default
 * settings, the time is 10 s.
 */
const refutationFractionMin = 1 / 6
/** How often to retry evictions that are due but blocked, for example because this node is in a minority partition. */
const blockedEvictionRetryMs = 10_000

export interface EvictionTrackerDeps {
  readonly records: RecordMap
  readonly peers: ConnectedPeers
  readonly trust: TrustStore
  readonly liveness: LivenessTracker
  readonly inventory: HostInventory
  readonly cache: RecordDiskCache
}

/** An eviction that has not taken effect yet. The evicted node can still cancel it by showing that it is alive. */
interface PendingEviction {
  readonly carried: SignedEntryWithTtl
  readonly sender: EntrySender | undefined
  readonly dueAt: Millis
}

export class EvictionTracker {
  readonly #context: AgentContext
  readonly #deps: EvictionTrackerDeps
  readonly #autoEvictionTimer: Timer
  readonly #evictionTimer: Timer
  readonly #pending = new Map<NodeId, PendingEviction>()
  /** Nodes that will be evicted unless they show in time that they are alive. */
  readonly pending: ReadonlyMap<NodeId, unknown> = this.#pending

  constructor(context: AgentContext, deps: EvictionTrackerDeps) {
    this.#context = context
    this.#deps = deps
    this.#autoEvictionTimer = context.createTimer('reclaim', () => this.#evictOverdueNodes())
    this.#evictionTimer = context.createTimer('eviction', () => this.#applyDueEvictions())
  }

  scheduleAutoEviction(): void {
    this.#autoEvictionTimer.dueIn(0)
  }

  /**
   * Returns how much time the evicted `node` has left to prove that it is alive. The deadline is `tenureMs` (a minute
   * by default) after contact was lost. Returns 0 while we are joining, so that we accept the cluster's evictions
   * immediately.
   */
  timeLeftToRefuteMs(node: NodeId): Millis {
    const { records, peers, liveness } = this.#deps
    const { config, now, isInSync } = this.#context
    if (!isInSync || !records.record(node)) return 0
    const { tenureMs } = config.timing
    const answerMs = tenureMs * refutationFractionMin
    // Use the shortest delay if the host was reinstalled, because its old identity cannot come back.
    if (this.#wasReinstalled(node)) return answerMs
    const missedAt = isAgentOrHostDown(liveness.stateOf(node))
      ? liveness.outages.get(node)?.since
      : undefined
    // In a full mesh, contact was lost when the node's connection closed. A cluster too large for a full mesh also
    // closes connections to healthy nodes, so use the time when the node was marked as down.
    const lostAt = records.size <= fullMeshNodeLimit ? peers.disconnectedAt(node) : missedAt
    return Math.max(answerMs, (lostAt ?? now) + tenureMs - now)
  }

  /**
   * True if the entry is a tombstone that must not take effect yet. The delay gives an evicted node time to prove that
   * it is alive.
   */
  mustDelayEviction({ body }: SignedEntry): boolean {
    if (body.kind === 'record' || body.reason === 'left') return false
    const known = this.#deps.records.record(body.origin)
    if (!known || compareRecordVersions(body.version, known.version) < 0) return false
    return this.timeLeftToRefuteMs(body.origin) > 0
  }

  /**
   * Delays an eviction, so that the evicted node has time to show that it is alive. Returns true if the eviction is
   * new and must be forwarded to peers.
   */
  delayEviction(carried: SignedEntryWithTtl, sender: EntrySender | undefined): boolean {
    const { records, peers } = this.#deps
    const { now } = this.#context
    const { body, hash } = carried.entry
    const before = this.#pending.get(body.origin)
    if (body.kind !== 'tombstone' || before?.carried.entry.hash === hash) return false
    if (before && compareRecordVersions(before.carried.entry.body.version, body.version) >= 0) {
      return false
    }
    const { origin: node, author } = body
    const inMs = this.timeLeftToRefuteMs(node)
    this.#setPending(node, { carried, sender, dueAt: before?.dueAt ?? now + inMs })
    this.#context.wake('liveness')
    const name = records.nameOf(node)
    const via = sender ? peers.addressOf(sender.peer) : ''
    const authorName = records.nameOf(author)
    const own = author === this.#context.config.self && ({ isOwn: true } as const)
    const problem = {
      code: 'eviction-pending',
      node,
      name,
      author,
      authorName,
      inMs,
      via,
      ...own,
    } as const
    // Do not show the eviction as a problem if the host was reinstalled or deleted, because it is then expected.
    const isExpected =
      this.#wasReinstalled(node) || this.#deps.inventory.deletedAt(node) !== undefined
    this.#context.reportProblems(`evicting/${node}`, !isExpected && problem)
    return true
  }

  /** Cancels a pending eviction, because the node has refuted it or has already been removed. */
  cancelEviction(node: NodeId): void {
    this.#removePending(node)
  }

  /** Applies the evictions that were not refuted in time. */
  #applyDueEvictions(): void {
    const { records, peers, trust } = this.#deps
    const { now, wallMs } = this.#context
    for (const [node, pending] of this.#pending) {
      const { carried, sender, dueAt } = pending
      if (dueAt > now) continue
      const distrust = trust.reasonToRefuseEntry(carried.entry.body, carried.remainMs, wallMs)
      if (sender && !distrust && !peers.isResponsive(node) && !this.#seemsDown(node)) {
        // Postpone the eviction, because its target is not reported as down yet. This applies only to evictions
        // received from another node (`sender`), never to those issued on this host.
        this.#setPending(node, { ...pending, dueAt: now + postponeEvictionMs })
        continue
      }
      this.#removePending(node)
      if (distrust || peers.isResponsive(node)) continue
      this.#sendToCompetingNodes(carried)
      records.merge({ ...carried, sender }, now)
    }
    this.#schedule()
  }

  /**
   * Sends the eviction directly to the nodes that compete with the evicted node for a subnet. Otherwise they might
   * miss the eviction, and give up their subnet to a node that is gone.
   */
  #sendToCompetingNodes(carried: SignedEntryWithTtl): void {
    const { records, peers } = this.#deps
    const { claims = [] } = records.record(carried.entry.body.origin) ?? {}
    for (const { prefix, holder } of records.record(this.#context.config.self)?.witnessed ?? []) {
      if (peers.has(holder) && claims.some((claim) => claim.prefix.text === prefix.text))
        this.#context.send(holder, { type: 'delta', carried: [carried], want: [], last: false })
    }
  }

  evict(tombstone: Tombstone): void {
    const { config, now } = this.#context
    const entry = config.signEntry(tombstone)
    const carried = { entry, remainMs: config.timing.tombstoneMs }
    if (this.timeLeftToRefuteMs(tombstone.origin) > 0) this.delayEviction(carried, undefined)
    else this.#deps.records.merge(carried, now)
    this.#context.emit({ type: 'publish', entry })
    this.#deps.cache.storeSoon(0)
  }

  /**
   * Evicts nodes that have been gone long enough. The job falls to the first live node that follows the missing node
   * on the ring of node ids. An eviction requires that most nodes are alive, unless the orchestrator has deleted the
   * host.
   */
  #evictOverdueNodes(): void {
    const { peers, records, liveness, trust, inventory } = this.#deps
    const { config, isReady, phase } = this.#context
    const isCutOff = peers.size === 0 && records.size > 2
    const isBlind = isCutOff || liveness.ownFailureReports.length >= recordLimits.observed
    // Evict other nodes only while this node is in sync with the cluster. The `phase` check also prevents evictions
    // after `starling purge`.
    const { deleted = [], overdue = [] } = Object.groupBy(
      isReady && phase === 'in-sync' ? this.#overdueRecords() : [],
      ({ body }) => (inventory.deletedAt(body.origin) === undefined ? 'overdue' : 'deleted'),
    )
    const census = overdue.length > 0 ? this.#countLiveAndKnownNodes() : undefined
    const isHeld = census && (isBlind || census.living * 2 <= census.known)
    const named = overdue
      .map(({ body: { origin: node } }) => ({ node, name: records.nameOf(node) }))
      .sort((a, b) => (`${a.name} ${a.node}` < `${b.name} ${b.node}` ? -1 : 1))
    const held = { names: named.map(({ name }) => name), nodes: named.map(({ node }) => node) }
    this.#context.reportProblems('reclaim', isHeld && { code: 'reclaim-held', ...held, ...census })
    const own = overdue.filter(({ body }) => !isHeld && this.#turnsBeforeOurs(body.origin) === 0)
    for (const ended of [...deleted, ...own]) {
      this.evict(
        createTombstoneFor(ended, {
          reason: 'evicted',
          author: config.self,
          ...trust.certificateField,
        }),
      )
    }
    let nextMs = Number.POSITIVE_INFINITY
    for (const missed of liveness.outages) {
      const leftMs = this.#timeUntilEvictionMs(missed)
      nextMs = Math.min(nextMs, leftMs > 0 ? leftMs : blockedEvictionRetryMs)
    }
    if (Number.isFinite(nextMs)) this.#autoEvictionTimer.dueIn(nextMs)
  }

  /** Returns the records of nodes that have been gone long enough to be evicted. */
  #overdueRecords(): SignedEntry<NodeRecord>[] {
    const { records, peers, liveness } = this.#deps
    return [...liveness.outages]
      .filter((missed) => this.#timeUntilEvictionMs(missed) <= 0)
      .filter(([node]) => !peers.has(node) && !this.#pending.has(node))
      .flatMap(([node]) => records.get(node) ?? [])
      .filter(isRecord)
  }

  /**
   * Returns the time until a failed node may be evicted automatically. Uses the monotonic clock, so that a clock
   * change cannot trigger an eviction.
   *
   * Returns Infinity if only the node's agent is down, because its containers may still be running. The exception is a
   * node that Kubernetes has deleted.
   */
  #timeUntilEvictionMs([node, { state, since }]: readonly [NodeId, NodeOutage]): Millis {
    const { config, now } = this.#context
    const { displacedMs, reclaimMs } = config.timing
    const deletedAt = this.#deps.inventory.deletedAt(node)
    if (deletedAt !== undefined && isAgentOrHostDown(state)) {
      // The orchestrator has deleted the node's host. Stagger the live nodes' eviction times, so that the next node in
      // line steps in if the first has not heard of the deletion.
      return Math.max(since, deletedAt) + this.#turnsBeforeOurs(node) * blockedEvictionRetryMs - now
    }
    if (state === 'displaced') {
      return (
        since +
        (this.#wasReinstalled(node) ? Math.min(reinstalledHostWaitMs, displacedMs) : displacedMs) -
        now
      )
    }
    return state === 'host-down' ? since + reclaimMs - now : Number.POSITIVE_INFINITY
  }

  /** True if the host was reinstalled: a different node with the same name answers at its address. */
  #wasReinstalled(node: NodeId): boolean {
    const { records, liveness } = this.#deps
    const record = liveness.stateOf(node) === 'displaced' ? records.record(node) : undefined
    return record !== undefined && records.findAddressTakeover(record)?.record.name === record.name
  }

  /**
   * Returns how many live nodes get a turn to evict `node` before this node does. Turns go in order of node id,
   * starting after `node` and wrapping around.
   */
  #turnsBeforeOurs(node: NodeId): number {
    const { records, liveness } = this.#deps
    const { members } = records
    const place = sortedIndexOf(node, members)
    let turn = 0
    for (let step = 1; step < members.length; step += 1) {
      const other = members[(place + step) % members.length]
      if (other === this.#context.config.self) break
      if (other !== undefined && !isAgentOrHostDown(liveness.stateOf(other))) turn += 1
    }
    return turn
  }

  /**
   * Counts the live nodes and all known nodes, so that automatic evictions can be held back unless a majority is
   * alive. A node is not counted if another node has taken over its address.
   */
  #countLiveAndKnownNodes(): { readonly living: number; readonly known: number } {
    const { records, liveness } = this.#deps
    const states = records.members.map((node) => liveness.stateOf(node))
    const { sites } = liveness
    const standing = records.members.filter((node) => !isAgentOrHostDown(liveness.stateOf(node)))
    // Count a node that NAT keeps us from connecting to only while some public node is alive. Without a public node,
    // nobody could tell us that the node behind NAT has failed.
    const hasLivePublicNode = standing.some((node) => !sites.isBehindNat(node))
    const living = standing.filter((node) => hasLivePublicNode || sites.canConnect(node)).length
    const replaced = states.filter((state) => state === 'displaced').length
    return { living, known: states.length - replaced }
  }

  /**
   * True if `node` is reported as down, or fails our own probes. Also true if its state cannot be checked, for example
   * before the local agent is in sync.
   */
  #seemsDown(node: NodeId): boolean {
    const { records, liveness } = this.#deps
    if (!this.#context.isInSync || !records.record(node)) return true
    // We can neither dial nor monitor `node`, so we cannot check it ourselves. Trust whoever is evicting it, and
    // assume that it is down.
    if (!liveness.sites.canDial(node) && !liveness.monitoredNodes.has(node)) return true
    return isAgentOrHostDown(liveness.stateOf(node)) || liveness.hasDetectedFailure(node)
  }

  #setPending(node: NodeId, pending: PendingEviction): void {
    this.#pending.set(node, pending)
    this.#schedule()
  }

  #removePending(node: NodeId): void {
    if (!this.#pending.delete(node)) return
    this.#context.reportProblems(`evicting/${node}`)
    this.#schedule()
  }

  #schedule(): void {
    let next = Number.POSITIVE_INFINITY
    for (const { dueAt } of this.#pending.values()) next = Math.min(next, dueAt)
    this.#evictionTimer.dueAt(next)
  }
}
