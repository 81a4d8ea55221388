/**
 * Replicates each node's container lists, such as its DNS names and services, to all other nodes.
 *
 * A list consists of text lines, grouped into pages. A node's signed record carries the hash of each list, and the
 * latest changes. A node that has missed a change fetches the pages from any peer. It verifies them against the signed
 * hash, so peers cannot forge a list.
 *
 * Every node stores and serves all lists, even for features that it has disabled. Routing does not depend on the
 * lists.
 */

import type { ConnectedPeers } from '../records/connected-peers.ts'
import {
  haveOnlyContainerListsChanged,
  type NodeId,
  type NodeRecord,
  publishesContainerList,
  recordUnlessTombstone,
} from '../records/record.ts'
import type { RecordChange, RecordMap } from '../records/record-map.ts'
import type { AgentContext } from '../step/agent-context.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import type { StoredContainerLists, StoredState } from '../vocabulary/effect.ts'
import type { Problem } from '../vocabulary/note.ts'
import type { ListSyncMessage } from '../vocabulary/sync-message.ts'
import { ContainerListCache, type PendingListFetch } from './container-list-cache.ts'
import { ContainerListDiskCache } from './container-list-disk-cache.ts'
import { ContainerListFetcher } from './container-list-fetcher.ts'
import { ContainerListPublisher } from './container-list-publisher.ts'
import { emptyPagedList, type PagedList, sizeOfChangedPages } from './pages.ts'
import {
  longestPublishIntervalMs,
  PublishRateLimiter,
  rateLimitCostOf,
} from './publish-rate-limiter.ts'
import type { PublishedContainerList } from './published-container-list.ts'

export interface ContainerListChange {
  readonly node: NodeId
  readonly before: PagedList
  readonly after: PagedList
}

export interface ContainerListReplicatorDeps {
  readonly records: RecordMap
  readonly peers: ConnectedPeers
  /** True while some routes still have to be installed in the kernel. */
  hasPendingRoutes(): boolean
  isAlive(node: NodeId): boolean
}

interface ListSubscriber {
  readonly name: string
  readonly listener: (change: ContainerListChange) => void
  /** For each node, the version of its container list that was last passed to `listener`. */
  readonly lastDelivered: Map<NodeId, PagedList>
  readonly nodesToDeliver: Set<NodeId>
}

/**
 * Changed container lists are passed to their listeners in batches of this many characters. A listener needs a few
 * milliseconds to process one batch.
 */
const charactersPerBatch = 131_072
/**
 * After startup, other nodes' container lists are fetched only once the routes are installed. The wait is limited, in
 * case a route cannot be written.
 */
const waitForRoutes = { withinMs: 3_000, everyMs: 10 }
/**
 * How long to wait for a node's container list to be fetched. The wait is limited, because the node may have died
 * before any peer received the list.
 */
const fetchTimeoutMs = 5_000
const reportMissingAfterMs = 30_000
/** Each flush looks at all missing lists. While many are missing, new records therefore share a flush. */
const burst = { listsMin: 256, delayMs: 100 }

export class ContainerListReplicator {
  readonly #context: AgentContext
  readonly #deps: ContainerListReplicatorDeps
  /** The names of the lists that this node's features use. */
  readonly #openedLists = new Set<string>()
  readonly #rateLimiter: PublishRateLimiter
  readonly #publisher: ContainerListPublisher
  readonly #replicas: ContainerListCache
  readonly #exchange: ContainerListFetcher
  readonly #cache: ContainerListDiskCache
  readonly #subscribers: ListSubscriber[] = []
  readonly #timer: Timer
  /** When this node began to fetch other nodes' container lists. */
  #fetchStartedAt: Millis | undefined
  /**
   * Tracks the download of other nodes' container lists while this node joins the cluster. `awaited` holds the lists
   * to wait for.
   */
  #initialDownload:
    | { readonly at: Millis; progressAt: Millis; awaited: PendingListFetch[] }
    | undefined
  #isInSync = false

  constructor(context: AgentContext, restored: StoredState, deps: ContainerListReplicatorDeps) {
    const { self } = context.config
    const { records, peers } = deps
    const { lists: stored = [] } = restored
    this.#context = context
    this.#deps = deps
    this.#timer = context.createTimer('lists', () => context.wake('lists'))
    this.#rateLimiter = new PublishRateLimiter(context.rng)
    const onPublished = () => this.#cache.scheduleWrite(self)
    this.#publisher = new ContainerListPublisher(context, restored, {
      records,
      rateLimiter: this.#rateLimiter,
      onPublished,
    })
    let isRestored = false
    const onReplicaChanged = (node: NodeId, name: string) => {
      if (isRestored) this.#handleReplicaChange(node, name)
    }
    const replicas = new ContainerListCache(context, {
      records,
      onReplicaChanged,
    })
    for (const { node, lists } of stored)
      if (node !== self) for (const [name, list] of lists) replicas.restore(node, name, list)
    isRestored = true
    this.#replicas = replicas
    const upToDateList = (node: NodeId, name: string) =>
      node === self
        ? new Map(this.#publisher.published).get(name)
        : replicas.upToDateList(node, name)
    this.#exchange = new ContainerListFetcher(context, { records, peers, replicas, upToDateList })
    this.#cache = new ContainerListDiskCache(context, stored, (node) => this.#listsToStore(node))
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
  get stopAnnouncementDelayMsMax(): Millis {
    return longestPublishIntervalMs(this.#deps.records.size)
  }

  /**
   * Returns this node's list of the given name. The first call for each name must happen while the agent is being
   * constructed.
   */
  openOwnList(name: string): PublishedContainerList {
    this.#openedLists.add(name)
    return this.#publisher.open(name)
  }

  /**
   * Calls `listener` with every other node's list of this name, and then with each change. A removed list is reported
   * as empty.
   */
  subscribe(name: string, listener: ListSubscriber['listener']): void {
    const follower = {
      name,
      listener,
      lastDelivered: new Map(),
      nodesToDeliver: new Set(this.#replicas.nodes),
    }
    this.#subscribers.push(follower)
    if (this.#isInSync) this.#deliverChanges(follower, Number.POSITIVE_INFINITY)
    else this.#context.wake('lists')
  }

  /**
   * True if all subscribers have received the current version of a node's container list. False if the node publishes
   * no such list.
   */
  hasDeliveredList(record: NodeRecord, name: string): boolean {
    const isShown = this.#subscribers.every(
      ({ nodesToDeliver }) => !nodesToDeliver.has(record.origin),
    )
    return (
      publishesContainerList(record, name) &&
      isShown &&
      !this.#replicas.isListMissing(record.origin, name)
    )
  }

  // Methods that the rest of the core calls

  /**
   * True while any node's container list is still being fetched, or has yet to be delivered to the features that read
   * it.
   */
  get isPending(): boolean {
    const isAwaited = ({ since }: PendingListFetch) => since + fetchTimeoutMs > this.#context.now
    return !this.#isInSync || this.#hasBacklog || [...this.#replicas.unfetchedLists].some(isAwaited)
  }

  get unsaved(): StoredContainerLists[] {
    return this.#cache.unsaved
  }

  /** True if the node changes its container lists faster than a well-behaved agent would. */
  isFlooding(node: NodeId): boolean {
    return this.#rateLimiter.isOverRateLimit(node)
  }

  readonly signWithLists: ContainerListPublisher['signWithLists'] = (record) =>
    this.#publisher.signWithLists(record)

  /**
   * Cleans up the container lists on disk. A list is dropped if it is outdated, or if its node's record was not
   * restored at startup.
   */
  start(): void {
    for (const node of [...this.#replicas.nodes])
      if (!this.#deps.records.record(node)) this.#replicas.syncWithRecord(node)
    for (const node of this.#cache.nodes)
      if (this.#listsToStore(node).length === 0) this.#cache.scheduleWrite(node)
    this.#cache.scheduleWrite(this.#context.config.self)
  }

  handleRecordChange(change: RecordChange): void {
    const { node, before, after, sender } = change
    const { config, now } = this.#context
    if (node === config.self) return
    if (after && haveOnlyContainerListsChanged(change))
      this.#rateLimiter.recordReceivedChange(node, rateLimitCostOf(after.envelope), now)
    if (!recordUnlessTombstone(after)) this.#rateLimiter.forget(node)
    // Fetch the node's container lists from the peer that sent us the node's record. While we are joining, however,
    // one peer sends us every record, so pass undefined to spread the fetches over all peers.
    this.#replicas.syncWithRecord(node, this.#context.isInSync ? sender?.peer : undefined)
    const isNewSource = recordUnlessTombstone(after) && !recordUnlessTombstone(before)
    if (isNewSource && this.#deps.peers.has(node)) this.#exchange.retryAll()
    if (this.#isInBurst) this.#timer.dueIn(burst.delayMs)
    else this.#context.wake('lists')
  }

  handlePeerConnected(): void {
    this.#exchange.retryAll()
    this.#context.wake('lists')
  }

  handlePeerDisconnected(peer: NodeId): void {
    this.#exchange.handlePeerDisconnected(peer)
    this.#context.wake('lists')
  }

  handle(peer: NodeId, message: ListSyncMessage): void {
    this.#exchange.handle(peer, message)
    this.#context.wake('lists')
  }

  handleWriteFinished(error: string | undefined): void {
    this.#cache.handleWriteFinished(error)
  }

  flush(): void {
    if (this.#mayFetch()) this.#exchange.requestMissingPages()
    for (const follower of this.#subscribers) this.#deliverChanges(follower, charactersPerBatch)
    if (this.#hasBacklog) this.#timer.dueIn(1)
    else if (!this.#isInSync) this.#checkInitialSync()
  }

  /**
   * Reports the container lists whose download is overdue. Dead nodes are skipped, because their latest list may have
   * been lost with them.
   */
  problems(): Problem[] {
    const { records, isAlive } = this.#deps
    const late = [...this.#replicas.unfetchedLists].filter(
      (missing) =>
        this.#openedLists.has(missing.name) &&
        Math.max(missing.since, this.#fetchStartedAt ?? Number.POSITIVE_INFINITY) +
          reportMissingAfterMs <
          this.#context.now &&
        isAlive(missing.node),
    )
    const byCause = Map.groupBy(late, ({ isTooLarge }) => (isTooLarge ? 'no-room' : 'not-sent'))
    return [...byCause].map(([why, all]) => ({
      code: 'lists-missing',
      nodes: [...new Set(all.map(({ node }) => records.nameOf(node)))].sort(),
      why,
    }))
  }

  get #isInBurst(): boolean {
    return this.#replicas.unfetchedLists.size > burst.listsMin
  }

  get #hasBacklog(): boolean {
    return this.#subscribers.some(({ nodesToDeliver }) => nodesToDeliver.size > 0)
  }

  #handleReplicaChange(node: NodeId, name: string): void {
    for (const follower of this.#subscribers)
      if (follower.name === name) follower.nodesToDeliver.add(node)
    this.#cache.scheduleWrite(node)
  }

  #listsToStore(node: NodeId): StoredContainerLists['lists'] {
    const all =
      node === this.#context.config.self
        ? this.#publisher.published
        : [...this.#replicas.replicasOf(node)]
    return all.filter(([, list]) => list.size > 0)
  }

  #deliverChanges(
    { name, listener, lastDelivered, nodesToDeliver }: ListSubscriber,
    sizeMax: number,
  ): void {
    let size = 0
    for (const node of nodesToDeliver) {
      if (size >= sizeMax) return
      nodesToDeliver.delete(node)
      const before = lastDelivered.get(node) ?? emptyPagedList
      const after = this.#replicas.replicasOf(node).get(name) ?? emptyPagedList
      if (after.size > 0) lastDelivered.set(node, after)
      else lastDelivered.delete(node)
      if (after.root === before.root) continue
      size += sizeOfChangedPages(before, after)
      listener({ node, before, after })
    }
  }

  #mayFetch(): boolean {
    const { now, isInSync } = this.#context
    if (this.#fetchStartedAt !== undefined) return true
    if (!isInSync) return false
    const isFirst = !this.#initialDownload
    this.#initialDownload ??= {
      at: now,
      progressAt: now,
      awaited: [...this.#replicas.unfetchedLists],
    }
    // Routes have priority, so postpone fetching container lists while routes are pending. On the first call, the
    // routes have not been computed yet, so assume that some are pending.
    const isRouting = isFirst || this.#deps.hasPendingRoutes()
    if (
      this.#replicas.unfetchedLists.size > 0 &&
      isRouting &&
      now < this.#initialDownload.at + waitForRoutes.withinMs
    ) {
      this.#timer.dueIn(waitForRoutes.everyMs)
      return false
    }
    this.#fetchStartedAt = now
    this.#initialDownload.progressAt = now
    return true
  }

  #checkInitialSync(): void {
    const joining = this.#initialDownload
    if (!joining || this.#fetchStartedAt === undefined) return
    const { now } = this.#context
    const awaited = joining.awaited.filter((missing) => this.#replicas.unfetchedLists.has(missing))
    if (awaited.length < joining.awaited.length) joining.progressAt = now
    joining.awaited = awaited
    const shouldGiveUp = this.#deps.peers.size === 0 || now >= joining.progressAt + fetchTimeoutMs
    if (awaited.length > 0 && !shouldGiveUp)
      return this.#timer.dueBy(joining.progressAt + fetchTimeoutMs)
    this.#initialDownload = undefined
    this.#isInSync = true
    this.#context.wake('leases', 'features', 'host')
  }
}
