/**
 * Ends other nodes: those that an operator evicts, and those that are gone for good. A restarting agent is away for
 * seconds, and may be connected to other nodes only. An eviction is therefore published at once, so that its node can
 * answer, but takes effect later.
 */

import type { Trust } from '../admission/trust.ts'
import { fullMeshMax, type Peers } from '../records/peers.ts'
import {
  compareVersions,
  type Entry,
  isRecord,
  type NodeId,
  type NodeRecord,
  recordLimits,
  type Tombstone,
  tombstoneOf,
} from '../records/record.ts'
import type { RecordCache } from '../records/record-cache.ts'
import { placeOf, type RecordMap } from '../records/record-map.ts'
import type { Context } from '../step/context.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import type { Carried } from '../sync-message.ts'
import type { Inventory } from './inventory.ts'
import type { LivenessJudge, Missed } from './liveness.ts'
import { isDown } from './observations.ts'

/** The watchers of a node find out within seconds whether it is gone. */
const postponeMs = 5_000
/** Delay before a node is ended whose host was set up again, in case its watchers are wrong. */
const replacedMs = 5_000
/** The share of the tenure in which a node can answer if only this one has lost contact. */
const answerShare = 1 / 6
/** How often a node in a minority looks for the others, and any node checks whether it has to end another one. */
const againMs = 10_000

export interface EndingsWorld {
  readonly records: RecordMap
  readonly peers: Peers
  readonly trust: Trust
  readonly liveness: LivenessJudge
  readonly inventory: Inventory
  readonly cache: RecordCache
}

/** An eviction that its node may still answer. */
interface PendingEviction {
  readonly carried: Carried
  readonly from: NodeId | undefined
  readonly dueAt: Millis
}

export class Endings {
  readonly #context: Context
  readonly #world: EndingsWorld
  readonly #reclaimTimer: Timer
  readonly #evictionTimer: Timer
  readonly #pending = new Map<NodeId, PendingEviction>()
  /** Nodes that will be ended unless they answer. */
  readonly pending: ReadonlyMap<NodeId, unknown> = this.#pending

  constructor(context: Context, world: EndingsWorld) {
    this.#context = context
    this.#world = world
    this.#reclaimTimer = context.timer('reclaim', () => this.#reclaim())
    this.#evictionTimer = context.timer('eviction', () => this.#endDue())
  }

  reclaimSoon(): void {
    this.#reclaimTimer.dueIn(0)
  }

  /**
   * Returns how long the node still has to answer: the tenure, counted from when contact was lost. Before the first
   * comparison everything known may be outdated, so there is no delay.
   */
  delayFor(node: NodeId): Millis {
    const { records, peers, liveness } = this.#world
    const { config, now, isInSync } = this.#context
    if (!isInSync || !records.record(node)) return 0
    const { tenureMs } = config.timing
    const answerMs = tenureMs * answerShare
    // Nobody is left who could answer.
    if (this.#isReplaced(node)) return answerMs
    const missedAt = isDown(liveness.of(node)) ? liveness.missed.get(node)?.since : undefined
    // In a cluster that is not fully meshed, a connection may have been closed on purpose. Only the watchers' reports
    // count then.
    const lostAt = records.size <= fullMeshMax ? peers.lostAt(node) : missedAt
    return Math.max(answerMs, (lostAt ?? now) + tenureMs - now)
  }

  /** True for the eviction of a node that may be about to return. */
  mustWait({ body }: Entry): boolean {
    if (body.kind === 'record' || body.reason === 'left') return false
    const known = this.#world.records.record(body.origin)
    if (!known || compareVersions(body.version, known.version) < 0) return false
    return this.delayFor(body.origin) > 0
  }

  /** Gives the node time to answer. Returns true if the eviction is new and must be passed on. */
  wait(carried: Carried, from: NodeId | undefined): boolean {
    const { records, peers } = this.#world
    const { now } = this.#context
    const { body, hash } = carried.entry
    const before = this.#pending.get(body.origin)
    if (body.kind !== 'tombstone' || before?.carried.entry.hash === hash) return false
    if (before && compareVersions(before.carried.entry.body.version, body.version) >= 0) {
      return false
    }
    const { origin: node, author } = body
    const inMs = this.delayFor(node)
    this.#set(node, { carried, from, dueAt: before?.dueAt ?? now + inMs })
    this.#context.wake('liveness')
    const name = records.nameOf(node)
    const via = from ? peers.addressOf(from) : ''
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
    // A host that was set up again or deleted is no loss worth a report.
    const isExpected = this.#isReplaced(node) || this.#world.inventory.deletedAt(node) !== undefined
    this.#context.report(`evicting/${node}`, !isExpected && problem)
    return true
  }

  /** Called when the node answered or has already been ended. */
  answered(node: NodeId): void {
    this.#settle(node)
  }

  /** Applies the evictions that were not answered in time. */
  #endDue(): void {
    const { records, peers, trust } = this.#world
    const { now, wallMs } = this.#context
    for (const [node, pending] of this.#pending) {
      const { carried, from, dueAt } = pending
      if (dueAt > now) continue
      const distrust = trust.refuses(carried.entry.body, carried.remainMs, wallMs)
      if (from && !distrust && !peers.isResponsive(node) && !this.#isMissed(node)) {
        // Its watchers have not missed it yet, or it still answers them. An operator on this host takes precedence.
        this.#set(node, { ...pending, dueAt: now + postponeMs })
        continue
      }
      this.#settle(node)
      if (distrust || peers.isResponsive(node)) continue
      this.#context.from = from
      this.#sendToHolders(carried)
      records.merge(carried, now)
    }
    this.#schedule()
  }

  /** A holder that missed the eviction of its rival would lose its subnet once the witnesses fall silent. */
  #sendToHolders(carried: Carried): void {
    const { records, peers } = this.#world
    const { claims = [] } = records.record(carried.entry.body.origin) ?? {}
    for (const { prefix, holder } of records.record(this.#context.config.self)?.witnessed ?? []) {
      if (peers.has(holder) && claims.some((claim) => claim.prefix.text === prefix.text))
        this.#context.send(holder, { type: 'delta', carried: [carried], want: [], last: false })
    }
  }

  evict(tombstone: Tombstone): void {
    const { config, now } = this.#context
    const entry = config.seal(tombstone)
    const carried = { entry, remainMs: config.timing.tombstoneMs }
    if (this.delayFor(tombstone.origin) > 0) this.wait(carried, undefined)
    else this.#world.records.merge(carried, now)
    this.#context.emit({ type: 'publish', entry })
    this.#world.cache.storeSoon(0)
  }

  /**
   * Evicts nodes that have been gone long enough. Only the living node next to them on the ring does that, and never in
   * a minority. The inventory's word on a deleted host replaces the majority.
   */
  #reclaim(): void {
    const { peers, records, liveness, trust, inventory } = this.#world
    const { config, isReady, phase } = this.#context
    const isCutOff = peers.size === 0 && records.size > 2
    const isBlind = isCutOff || liveness.observed.length >= recordLimits.observed
    // A purged node is about to be removed from the cluster itself.
    const { deleted = [], overdue = [] } = Object.groupBy(
      isReady && phase === 'in-sync' ? this.#overdue() : [],
      ({ body }) => (inventory.deletedAt(body.origin) === undefined ? 'overdue' : 'deleted'),
    )
    const census = overdue.length > 0 ? this.#census() : undefined
    const isHeld = census && (isBlind || census.living * 2 <= census.known)
    const named = overdue
      .map(({ body: { origin: node } }) => ({ node, name: records.nameOf(node) }))
      .sort((a, b) => (`${a.name} ${a.node}` < `${b.name} ${b.node}` ? -1 : 1))
    const held = { names: named.map(({ name }) => name), nodes: named.map(({ node }) => node) }
    this.#context.report('reclaim', isHeld && { code: 'reclaim-held', ...held, ...census })
    const own = overdue.filter(({ body }) => !isHeld && this.#turnAfter(body.origin) === 0)
    for (const ended of [...deleted, ...own]) {
      this.evict(tombstoneOf(ended, { reason: 'evicted', author: config.self, ...trust.shown }))
    }
    let nextMs = Number.POSITIVE_INFINITY
    for (const missed of liveness.missed) {
      const leftMs = this.#leftMs(missed)
      nextMs = Math.min(nextMs, leftMs > 0 ? leftMs : againMs)
    }
    if (Number.isFinite(nextMs)) this.#reclaimTimer.dueIn(nextMs)
  }

  /** Returns the records of nodes that have been gone long enough. */
  #overdue(): Entry<NodeRecord>[] {
    const { records, peers, liveness } = this.#world
    return [...liveness.missed]
      .filter((missed) => this.#leftMs(missed) <= 0)
      .filter(([node]) => !peers.has(node) && !this.#pending.has(node))
      .flatMap(([node]) => records.get(node) ?? [])
      .filter(isRecord)
  }

  /**
   * Returns how long a node must still be gone before it is ended. Uses the monotonic clock, because a correction of
   * the wall clock could turn a minute into a day. A host that still answers may run containers, so only an operator
   * can end it.
   */
  #leftMs([node, { state, since }]: readonly [NodeId, Missed]): Millis {
    const { config, now } = this.#context
    const { displacedMs, reclaimMs } = config.timing
    const deletedAt = this.#world.inventory.deletedAt(node)
    if (deletedAt !== undefined && isDown(state)) {
      // The nodes take turns, because an agent that was restarting has missed the deletion.
      return Math.max(since, deletedAt) + this.#turnAfter(node) * againMs - now
    }
    if (state === 'displaced') {
      return (
        since + (this.#isReplaced(node) ? Math.min(replacedMs, displacedMs) : displacedMs) - now
      )
    }
    return state === 'host-down' ? since + reclaimMs - now : Number.POSITIVE_INFINITY
  }

  /** True if the host was set up again: a node with the same name answers at its address. */
  #isReplaced(node: NodeId): boolean {
    const { records, liveness } = this.#world
    const record = liveness.of(node) === 'displaced' ? records.record(node) : undefined
    return record !== undefined && records.successorOf(record)?.record.name === record.name
  }

  /** Counts the living nodes on the ring between that node and this one. */
  #turnAfter(node: NodeId): number {
    const { records, liveness } = this.#world
    const { members } = records
    const place = placeOf(node, members)
    let turn = 0
    for (let step = 1; step < members.length; step += 1) {
      const other = members[(place + step) % members.length]
      if (other === this.#context.config.self) break
      if (other !== undefined && !isDown(liveness.of(other))) turn += 1
    }
    return turn
  }

  /** Counts all known nodes except those that another one has replaced. */
  #census(): { readonly living: number; readonly known: number } {
    const { records, liveness } = this.#world
    const states = records.members.map((node) => liveness.of(node))
    const { sites } = liveness
    const standing = records.members.filter((node) => !isDown(liveness.of(node)))
    // Only open nodes bring news of other sites.
    const hasNews = standing.some((node) => !sites.isHidden(node))
    const living = standing.filter((node) => hasNews || sites.canConnect(node)).length
    const replaced = states.filter((state) => state === 'displaced').length
    return { living, known: states.length - replaced }
  }

  /**
   * True if the node's watchers miss it, or this node and the one that ends it. Also true if this node cannot know, as
   * before in-sync.
   */
  #isMissed(node: NodeId): boolean {
    const { records, liveness } = this.#world
    if (!this.#context.isInSync || !records.record(node)) return true
    // Watchers withdraw their reports soon after an eviction, and a hidden node cannot be dialled instead.
    if (!liveness.sites.canDial(node) && !liveness.watched.has(node)) return true
    return isDown(liveness.of(node)) || liveness.misses(node)
  }

  #set(node: NodeId, pending: PendingEviction): void {
    this.#pending.set(node, pending)
    this.#schedule()
  }

  #settle(node: NodeId): void {
    if (!this.#pending.delete(node)) return
    this.#context.report(`evicting/${node}`)
    this.#schedule()
  }

  #schedule(): void {
    let next = Number.POSITIVE_INFINITY
    for (const { dueAt } of this.#pending.values()) next = Math.min(next, dueAt)
    this.#evictionTimer.dueAt(next)
  }
}
