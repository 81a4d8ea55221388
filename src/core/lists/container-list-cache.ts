/**
 * Holds replicas of the other nodes' container lists.
 *
 * A node's signed record contains the root hash and the latest changes of each of its lists. We apply the changes to
 * our replica, which then usually matches the hash. If it does not, we mark the list as missing and fetch its pages
 * (chunks) into a draft. The draft replaces the replica only once it matches the hash, so a partly fetched list is
 * never used.
 */

import {
  type ContainerListHeader,
  findContainerListHeader,
  type NodeId,
  withoutRecentChanges,
} from '../records/record.ts'
import type { RecordMap } from '../records/record-map.ts'
import type { AgentContext } from '../step/agent-context.ts'
import type { Millis } from '../step/rng.ts'
import { TokenBucket } from '../step/token-bucket.ts'
import {
  applyLineDiff,
  type ContainerListPage,
  emptyPagedList,
  type PagedList,
  replacePages,
  sizeOfChangedPages,
  splitPageIntoLines,
} from './pages.ts'

/**
 * Every node may publish this many characters of container lists, even if the cluster-wide size limit is reached.
 * Large lists therefore cannot crowd out small ones.
 */
const exemptListSizeMax = 36_864
/**
 * Limits how many characters of container lists this node fetches. The limit applies separately to each node that
 * publishes lists.
 */
const fetchRateLimit = { burst: 8 * 2 ** 20, perMinute: 8 * 2 ** 20 }
/**
 * Limits how fast we process changes to one node's container lists, in characters. A list is split into pages, and
 * each change costs the size of its page, because features reread the whole page.
 */
const changeRateLimit = { burst: 16 * 2 ** 20, perMinute: 60 * 2 ** 20 }
/**
 * The rate limiter charges each change to a list at least this fraction of the list's size, because even a tiny change
 * may require reading the whole list.
 */
const chargedFractionMin = 1 / 16
const draftsMax = 32

export interface PendingListFetch {
  readonly node: NodeId
  readonly name: string
  readonly since: Millis
  /** The peer that is most likely to have a copy of this list, if we cannot fetch it from `node` itself. */
  likelyPeer: NodeId | undefined
  /** When to request the list's pages from a peer next. Infinite while a request is in progress. */
  dueAt: Millis
  failures: number
  /** How many replies were truncated while we fetched this list. */
  truncatedReplies: number
  /** True if we fetched the whole container list, but rejected it for exceeding the size limit. */
  isTooLarge: boolean
}

interface NodeLists {
  readonly replicas: Map<string, PagedList>
  readonly missing: Map<string, PendingListFetch>
  readonly fetchBucket: TokenBucket
  readonly changeBucket: TokenBucket
  /** The earliest time at which the rate limit allows us to fetch more of the node's container lists. */
  rateLimitedUntil: Millis
}

export interface ContainerListCacheDeps {
  readonly records: RecordMap
  /** Called after our copy of `node`'s container list `name` was added, replaced or removed. */
  onReplicaChanged(node: NodeId, name: string): void
}

export class ContainerListCache {
  /** Other nodes' container lists that we still have to fetch, oldest first. */
  readonly unfetchedLists = new Set<PendingListFetch>()
  readonly #context: AgentContext
  readonly #deps: ContainerListCacheDeps
  readonly #byNode = new Map<NodeId, NodeLists>()
  /** Other nodes' container lists that we have only partly fetched, least recently used first. */
  readonly #partlyFetchedLists = new Map<PendingListFetch, PagedList>()
  #size = 0

  constructor(context: AgentContext, deps: ContainerListCacheDeps) {
    this.#context = context
    this.#deps = deps
  }

  get nodes(): Iterable<NodeId> {
    return this.#byNode.keys()
  }

  replicasOf(node: NodeId): ReadonlyMap<string, PagedList> {
    return this.#byNode.get(node)?.replicas ?? noReplicas
  }

  /**
   * Returns our copy of a node's container list, or undefined if the copy is missing or outdated. A copy is current if
   * its root hash matches the one in the node's record.
   */
  upToDateList(node: NodeId, name: string): PagedList | undefined {
    const list = this.replicasOf(node).get(name)
    return list &&
      list.root === findContainerListHeader(this.#deps.records.record(node), name)?.root
      ? list
      : undefined
  }

  isListMissing(node: NodeId, name: string): boolean {
    return this.#byNode.get(node)?.missing.has(name) ?? false
  }

  restore(node: NodeId, name: string, list: PagedList): void {
    this.#replace(node, name, list)
  }

  /**
   * Updates our copies of a node's container lists to match its current record, or removes them if it has no record.
   */
  syncWithRecord(node: NodeId, source?: NodeId): void {
    const record = this.#deps.records.record(node)
    const heads = record?.lists ?? []
    const known = this.#byNode.get(node)
    for (const name of [...(known?.replicas.keys() ?? []), ...(known?.missing.keys() ?? [])]) {
      if (heads.some((head) => head.name === name)) continue
      this.#clearMissing(node, name)
      this.#replace(node, name, undefined)
    }
    for (const head of heads) this.#syncListWithHeader(node, head, source)
    if (!record) this.#byNode.delete(node)
  }

  /**
   * Returns the pages that we already have of a list that is being fetched. We send their hashes with each request, so
   * that the peer returns only the pages that differ.
   */
  pagesAlreadyHeld(missing: PendingListFetch): PagedList {
    return (
      this.#partlyFetchedLists.get(missing) ??
      this.replicasOf(missing.node).get(missing.name) ??
      emptyPagedList
    )
  }

  rateLimitedUntil(node: NodeId): Millis {
    return this.#byNode.get(node)?.rateLimitedUntil ?? 0
  }

  addPages(missing: PendingListFetch, pages: readonly ContainerListPage[]): void {
    if (!this.unfetchedLists.has(missing) || pages.length === 0) return
    const draft = replacePages(this.pagesAlreadyHeld(missing), pages, this.#context.config.hash)
    this.#partlyFetchedLists.delete(missing)
    this.#partlyFetchedLists.set(missing, draft)
    const [oldest] = this.#partlyFetchedLists.keys()
    if (oldest && this.#partlyFetchedLists.size > draftsMax) this.#partlyFetchedLists.delete(oldest)
    const head = findContainerListHeader(this.#deps.records.record(missing.node), missing.name)
    if (head) this.#completeDraft(missing, head)
  }

  #syncListWithHeader(
    node: NodeId,
    head: ContainerListHeader,
    likelyPeer: NodeId | undefined,
  ): void {
    const { name } = head
    const { missing: byName, changeBucket } = this.#listsOf(node)
    const { now } = this.#context
    // If the node exceeds its rate limit, ignore the incremental changes in its record. We will fetch its list later
    // instead.
    const usable = changeBucket.charge(0, now) > 0 ? withoutRecentChanges(head) : head
    const before = this.replicasOf(node).get(name) ?? emptyPagedList
    const list = this.#catchUpToHeader(before, usable)
    const known = byName.get(name)
    if (usable === head && list !== before) {
      const touched = chargedFractionMin * (known ? this.pagesAlreadyHeld(known) : before).size
      changeBucket.charge(Math.max(touched, sizeOfChangedPages(before, list ?? before)), now)
    }
    if (list && this.#storeVerifiedList(node, name, list)) return
    if (known && this.#completeDraft(known, usable)) return
    const missing = known ?? this.#markMissing(node, name)
    missing.likelyPeer = likelyPeer
    missing.isTooLarge ||= list !== undefined
    // The node has published a new record, so reset the backoff for fetching its list, unless the list is too large.
    if (missing.isTooLarge) return
    missing.failures = 0
    if (Number.isFinite(missing.dueAt)) missing.dueAt = Math.min(missing.dueAt, now)
  }

  /**
   * Brings `list` up to date by applying the diff of recent changes in `head`. Returns undefined if the result does
   * not have the expected hash, `head.root`.
   */
  #catchUpToHeader(list: PagedList, head: ContainerListHeader): PagedList | undefined {
    if (head.root === emptyPagedList.root) return emptyPagedList
    if (list.root === head.root) return list
    const change = {
      added: splitPageIntoLines(head.added),
      removed: splitPageIntoLines(head.removed),
    }
    const changed = applyLineDiff(list, change, this.#context.config.hash)
    return changed.root === head.root ? changed : undefined
  }

  #completeDraft(missing: PendingListFetch, head: ContainerListHeader): boolean {
    const draft = this.#partlyFetchedLists.get(missing)
    const list = draft && this.#catchUpToHeader(draft, head)
    if (!list) return false
    const { node, name } = missing
    const lists = this.#listsOf(node)
    const fetched = sizeOfChangedPages(lists.replicas.get(name) ?? emptyPagedList, list)
    // Charge the rate limit only now that the data is verified. Otherwise any peer could exhaust `node`'s limit by
    // sending forged data.
    lists.rateLimitedUntil =
      this.#context.now + lists.fetchBucket.charge(fetched, this.#context.now)
    this.#partlyFetchedLists.delete(missing)
    missing.isTooLarge = !this.#storeVerifiedList(node, name, list)
    return !missing.isTooLarge
  }

  /**
   * Stores `list` as our copy of the node's container list. The caller must have verified it. Returns false, and
   * stores nothing, if it would exceed the size limit.
   */
  #storeVerifiedList(node: NodeId, name: string, list: PagedList): boolean {
    if (!this.#hasRoom(node, name, list)) return false
    this.#clearMissing(node, name)
    if (this.replicasOf(node).get(name) !== list) this.#replace(node, name, list)
    return true
  }

  #hasRoom(node: NodeId, name: string, list: PagedList): boolean {
    const replicas = this.replicasOf(node)
    const growth = list.size - (replicas.get(name)?.size ?? 0)
    const ofNode = [...replicas.values()].reduce((sum, each) => sum + each.size, growth)
    const isWithinLimit = this.#size + growth <= this.#context.config.limits.listsSize
    return growth <= 0 || ofNode <= exemptListSizeMax || isWithinLimit
  }

  #markMissing(node: NodeId, name: string): PendingListFetch {
    const { now } = this.#context
    const missing = {
      node,
      name,
      since: now,
      likelyPeer: undefined,
      dueAt: now,
      failures: 0,
      truncatedReplies: 0,
      isTooLarge: false,
    }
    this.#listsOf(node).missing.set(name, missing)
    this.unfetchedLists.add(missing)
    return missing
  }

  #clearMissing(node: NodeId, name: string): void {
    const lists = this.#byNode.get(node)
    const missing = lists?.missing.get(name)
    if (!missing) return
    lists?.missing.delete(name)
    this.unfetchedLists.delete(missing)
    this.#partlyFetchedLists.delete(missing)
  }

  #replace(node: NodeId, name: string, after: PagedList | undefined): void {
    const { replicas } = this.#listsOf(node)
    this.#size += (after?.size ?? 0) - (replicas.get(name)?.size ?? 0)
    if (after) replicas.set(name, after)
    else replicas.delete(name)
    this.#deps.onReplicaChanged(node, name)
  }

  #listsOf(node: NodeId): NodeLists {
    const lists = this.#byNode.get(node) ?? {
      replicas: new Map(),
      missing: new Map(),
      fetchBucket: new TokenBucket(fetchRateLimit),
      changeBucket: new TokenBucket(changeRateLimit),
      rateLimitedUntil: 0,
    }
    this.#byNode.set(node, lists)
    return lists
  }
}

const noReplicas: ReadonlyMap<string, PagedList> = new Map()
