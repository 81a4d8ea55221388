/**
 * Replicates the lists in which nodes describe their containers: names, project members, Pods and services.
 *
 * A feature sets the lines of this node's list, and is notified when other nodes' lists change. A node's signed record
 * carries each list's root hash and latest changes. A node that has missed a change fetches the differing pages from
 * any peer, and uses them only once they match the root. Peers therefore cannot forge or mix lists. Every node stores
 * and serves all lists, even for features that it has disabled. Routes never wait for a list.
 */

import type { StoredContainerLists, StoredState } from '../effect.ts'
import type { Problem } from '../note.ts'
import type { ConnectedPeers } from '../records/peers.ts'
import {
  haveOnlyContainerListsChanged,
  type LegacyListField,
  type NodeId,
  type NodeRecord,
  recordUnlessTombstone,
} from '../records/record.ts'
import type { RecordChange, RecordMap } from '../records/record-map.ts'
import type { AgentContext } from '../step/context.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import type { ListSyncMessage } from '../sync-message.ts'
import { ContainerListDiskCache } from './list-cache.ts'
import { hasPublishedList, type ReplicatedListDefinition } from './list-kind.ts'
import type { PublishedContainerList } from './own-list.ts'
import { ContainerListPublisher } from './own-lists.ts'
import {
  longestPublishIntervalMs,
  RateLimiterForPublishingLists,
  rateLimitCostOf,
} from './pacing.ts'
import { ListPageExchange } from './page-exchange.ts'
import { emptyList, type PagedList, sizeOfChangedPages } from './pages.ts'
import { ReplicasOfLists, type UnfetchedList } from './replicas.ts'

export interface ReplicatedListChange {
  readonly node: NodeId
  readonly before: PagedList
  readonly after: PagedList
}

export interface ContainerListReplicatorDeps {
  readonly records: RecordMap
  readonly peers: ConnectedPeers
  /** True while some routes still have to be installed in the kernel. */
  isRouting(): boolean
  isAlive(node: NodeId): boolean
}

interface Follower {
  readonly name: string
  readonly listener: (change: ReplicatedListChange) => void
  /** For each node, the version of its container list that was last passed to `listener`. */
  readonly shown: Map<NodeId, PagedList>
  readonly stale: Set<NodeId>
}

/**
 * Changed container lists are passed to their listeners in batches of this many characters. A listener needs a few
 * milliseconds to process one batch.
 */
const batchSize = 131_072
/**
 * After startup, other nodes' container lists are fetched only once the routes are installed. The wait is limited, in
 * case a route cannot be written.
 */
const routesFirst = { withinMs: 3_000, everyMs: 10 }
/**
 * How long to wait for a node's container list to be fetched. The wait is limited, because the node may have died
 * before any peer received the list.
 */
const awaitedMs = 5_000
/**
 * If a node's container list cannot be fetched within this time, fall back to the copy in the node's record. That copy
 * is meant for older agents, and may be truncated.
 */
const textAfterMs = 1_000
const reportedAfterMs = 30_000

export class ContainerListReplicator {
  readonly #context: AgentContext
  readonly #deps: ContainerListReplicatorDeps
  readonly #kinds = new Map<string, ReplicatedListDefinition>()
  readonly #pacing: RateLimiterForPublishingLists
  readonly #own: ContainerListPublisher
  readonly #replicas: ReplicasOfLists
  readonly #exchange: ListPageExchange
  readonly #cache: ContainerListDiskCache
  readonly #followers: Follower[] = []
  readonly #timer: Timer
  /** When this node began to fetch other nodes' container lists. */
  #startedAt: Millis | undefined
  /**
   * Tracks the download of other nodes' container lists while this node joins the cluster. `awaited` holds the lists
   * that we still lacked after the initial exchange of node records.
   */
  #joining: { readonly at: Millis; progressAt: Millis; awaited: UnfetchedList[] } | undefined
  #isInSync = false

  constructor(context: AgentContext, restored: StoredState, deps: ContainerListReplicatorDeps) {
    const { self } = context.config
    const { records, peers } = deps
    const { lists: stored = [] } = restored
    this.#context = context
    this.#deps = deps
    this.#timer = context.timer('lists', () => context.wake('lists'))
    this.#pacing = new RateLimiterForPublishingLists(context.rng)
    const published = () => this.#cache.changed(self)
    this.#own = new ContainerListPublisher(context, restored, {
      records,
      pacing: this.#pacing,
      published,
    })
    let isRestored = false
    const changed = (node: NodeId, name: string) => {
      if (isRestored) this.#replicaChanged(node, name)
    }
    const replicas = new ReplicasOfLists(context, { records, kinds: this.#kinds, changed })
    const others = stored.filter(({ node }) => node !== self)
    // Ignore the container lists cached on disk if the last run used an older agent, because older agents do not keep
    // them up to date. We can tell from our stored record: an older agent writes no `lists` field.
    const former = recordUnlessTombstone(restored.own.entry)
    for (const { node, lists } of former && !former.lists ? [] : others)
      for (const [name, list] of lists) replicas.restore(node, name, list)
    isRestored = true
    this.#replicas = replicas
    const whole = (node: NodeId, name: string) =>
      node === self ? new Map(this.#own.published).get(name) : replicas.whole(node, name)
    this.#exchange = new ListPageExchange(context, { records, peers, replicas, whole })
    this.#cache = new ContainerListDiskCache(context, stored, (node) => this.#toStore(node))
  }

  // The members below are the interface through which features, such as DNS and network policy, use container lists.

  /**
   * True once the features have received all the lists that other nodes had published when this node joined. Until
   * then, a missing list entry may simply not have arrived, so features must not treat it as deleted.
   */
  get isInSync(): boolean {
    return this.#isInSync
  }

  /**
   * The longest time for which rate limiting can delay telling other nodes that a local container has stopped. This
   * bound holds however busy the cluster is.
   */
  get stopDelayMsMax(): Millis {
    return longestPublishIntervalMs(this.#deps.records.size)
  }

  /**
   * Returns this node's list of the given kind. Each feature must first call this method during the agent's
   * construction.
   */
  own(kind: ReplicatedListDefinition): PublishedContainerList {
    this.#kinds.set(kind.name, kind)
    return this.#own.open(kind)
  }

  /**
   * Calls `listener` with every other node's list of this kind, and then with each change. A removed list is reported
   * as empty.
   */
  follow({ name }: ReplicatedListDefinition, listener: Follower['listener']): void {
    const follower = { name, listener, shown: new Map(), stale: new Set(this.#replicas.nodes) }
    this.#followers.push(follower)
    if (this.#isInSync) this.#show(follower, Number.POSITIVE_INFINITY)
    else this.#context.wake('lists')
  }

  /**
   * True if the features have been given the current version of a node's container list. False if the node does not
   * publish `list`, or if we have yet to fetch it or pass it on.
   */
  has(record: NodeRecord, list: LegacyListField): boolean {
    const isShown = this.#followers.every(({ stale }) => !stale.has(record.origin))
    return (
      hasPublishedList(record, list) && isShown && !this.#replicas.lacks(record.origin, list.name)
    )
  }

  // Methods that the rest of the core calls

  /**
   * True while any node's container list is still being fetched, or has yet to be delivered to the features that read
   * it.
   */
  get isPending(): boolean {
    const isAwaited = (missing: UnfetchedList) =>
      missing.since + awaitedMs > this.#context.now && !this.#replicas.isStandingIn(missing)
    return !this.#isInSync || this.#hasBacklog || [...this.#replicas.missing].some(isAwaited)
  }

  /** True if the node changes its container lists faster than a well-behaved agent would. */
  isFlooding(node: NodeId): boolean {
    return this.#pacing.isExcessive(node)
  }

  readonly seal: ContainerListPublisher['seal'] = (record) => this.#own.seal(record)

  /**
   * Cleans up the container lists on disk. A list is dropped if it is outdated, or if its node's record was not
   * restored at startup.
   */
  start(): void {
    for (const node of [...this.#replicas.nodes])
      if (!this.#deps.records.record(node)) this.#replicas.review(node)
    for (const node of this.#cache.nodes)
      if (this.#toStore(node).length === 0) this.#cache.changed(node)
    this.#cache.changed(this.#context.config.self)
  }

  changed(change: RecordChange): void {
    const { node, before, after } = change
    const { config, from, now } = this.#context
    this.#own.recordChanged(change)
    if (node === config.self) return
    if (after && haveOnlyContainerListsChanged(change))
      this.#pacing.received(node, rateLimitCostOf(after.envelope), now)
    if (!recordUnlessTombstone(after)) this.#pacing.forget(node)
    // Fetch the node's container lists from the peer that sent its record (`from`). While this node is joining, one
    // peer sends all the records, so pass undefined to spread the fetches over all peers.
    this.#replicas.review(node, this.#context.isInSync ? from : undefined)
    const isNewSource = recordUnlessTombstone(after)?.lists && !recordUnlessTombstone(before)?.lists
    if (isNewSource && this.#deps.peers.has(node)) this.#exchange.retryAll()
    this.#context.wake('lists')
  }

  connected(): void {
    this.#exchange.retryAll()
    this.#context.wake('lists')
  }

  disconnected(peer: NodeId): void {
    this.#exchange.disconnected(peer)
    this.#context.wake('lists')
  }

  handle(peer: NodeId, message: ListSyncMessage): void {
    this.#exchange.handle(peer, message)
    this.#context.wake('lists')
  }

  persisted(error: string | undefined): void {
    this.#cache.persisted(error)
  }

  flush(): void {
    if (this.#mayFetch()) {
      this.#exchange.ask()
      this.#fallBackOnTexts()
    }
    for (const follower of this.#followers) this.#show(follower, batchSize)
    if (this.#hasBacklog) this.#timer.dueIn(1)
    else if (!this.#isInSync) this.#reviewSync()
  }

  /**
   * Reports container lists that could not be fetched for too long. Lists of dead nodes are skipped, because their last
   * change may have been lost with the node.
   */
  problems(): Problem[] {
    const { records, isAlive } = this.#deps
    const late = [...this.#replicas.missing].filter(
      (missing) =>
        this.#kinds.has(missing.name) &&
        Math.max(missing.since, this.#startedAt ?? Number.POSITIVE_INFINITY) + reportedAfterMs <
          this.#context.now &&
        isAlive(missing.node) &&
        !this.#replicas.isStandingIn(missing),
    )
    const byCause = Map.groupBy(late, ({ isRefused }) => (isRefused ? 'no-room' : 'not-sent'))
    return [...byCause].map(([why, all]) => ({
      code: 'lists-missing',
      nodes: [...new Set(all.map(({ node }) => records.nameOf(node)))].sort(),
      why,
    }))
  }

  get #hasBacklog(): boolean {
    return this.#followers.some(({ stale }) => stale.size > 0)
  }

  #replicaChanged(node: NodeId, name: string): void {
    for (const follower of this.#followers) if (follower.name === name) follower.stale.add(node)
    this.#cache.changed(node)
  }

  /**
   * Returns the node's container lists to write to disk. Skips lists from older agents, because those are embedded in
   * the node's record and are stored with it.
   */
  #toStore(node: NodeId): StoredContainerLists['lists'] {
    const fetched = [...this.#replicas.of(node)].flatMap(([name, { list, text }]) =>
      text === undefined ? [[name, list] as const] : [],
    )
    const all = node === this.#context.config.self ? this.#own.published : fetched
    return all.filter(([, list]) => list.size > 0)
  }

  #show({ name, listener, shown, stale }: Follower, sizeMax: number): void {
    let size = 0
    for (const node of stale) {
      if (size >= sizeMax) return
      stale.delete(node)
      const before = shown.get(node) ?? emptyList
      const after = this.#replicas.of(node).get(name)?.list ?? emptyList
      if (after.size > 0) shown.set(node, after)
      else shown.delete(node)
      if (after.root === before.root) continue
      size += sizeOfChangedPages(before, after)
      listener({ node, before, after })
    }
  }

  #mayFetch(): boolean {
    const { now, isInSync } = this.#context
    if (this.#startedAt !== undefined) return true
    if (!isInSync) return false
    const isFirst = !this.#joining
    this.#joining ??= { at: now, progressAt: now, awaited: [...this.#replicas.missing] }
    // Postpone fetching container lists while routes are being installed. Always postpone on the first call: the
    // nodes' records have only just arrived, so `isRouting()` does not reflect their routes yet.
    const isRouting = isFirst || this.#deps.isRouting()
    if (
      this.#replicas.missing.size > 0 &&
      isRouting &&
      now < this.#joining.at + routesFirst.withinMs
    ) {
      this.#timer.dueIn(routesFirst.everyMs)
      return false
    }
    this.#startedAt = now
    this.#joining.progressAt = now
    return true
  }

  #fallBackOnTexts(): void {
    if (this.#replicas.missing.size === 0) return
    const waitMs = this.#exchange.sources.length > 0 ? textAfterMs : 0
    for (const missing of this.#replicas.missing) {
      const dueAt = Math.max(missing.since, this.#startedAt ?? 0) + waitMs
      if (dueAt <= this.#context.now) this.#replicas.useLegacyText(missing)
      else this.#timer.dueBy(dueAt)
    }
  }

  #reviewSync(): void {
    const joining = this.#joining
    if (!joining || this.#startedAt === undefined) return
    const { now } = this.#context
    const replicas = this.#replicas
    const awaited = joining.awaited.filter(
      (missing) => replicas.missing.has(missing) && !replicas.isStandingIn(missing),
    )
    if (awaited.length < joining.awaited.length) joining.progressAt = now
    joining.awaited = awaited
    const isHopeless = this.#deps.peers.size === 0 || now >= joining.progressAt + awaitedMs
    if (awaited.length > 0 && !isHopeless) return this.#timer.dueBy(joining.progressAt + awaitedMs)
    this.#joining = undefined
    this.#isInSync = true
    this.#context.wake('leases', 'features', 'host')
  }
}
