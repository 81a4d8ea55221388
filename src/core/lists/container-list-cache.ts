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
  type NodeId,
  type NodeRecord,
  readLegacyContainerList,
} from '../records/record.ts'
import type { RecordMap } from '../records/record-map.ts'
import type { AgentContext } from '../step/agent-context.ts'
import type { Millis } from '../step/rng.ts'
import { TokenBucket } from '../step/token-bucket.ts'
import { type ContainerListDefinition, withoutRecentChanges } from './list-definition.ts'
import {
  applyLineDiff,
  type ContainerListPage,
  emptyPagedList,
  type PagedList,
  replaceAllLinesOfList,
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

export interface CachedContainerList {
  readonly list: PagedList
  /**
   * The string that `list` was parsed from, if it arrived in the legacy format. That format embeds the whole list in
   * the node's record, for older agents.
   */
  readonly legacyString?: string
}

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
  readonly replicas: Map<string, CachedContainerList>
  readonly missing: Map<string, PendingListFetch>
  readonly fetchBucket: TokenBucket
  readonly changeBucket: TokenBucket
  /** The earliest time at which the rate limit allows us to fetch more of the node's container lists. */
  rateLimitedUntil: Millis
}

export interface ContainerListCacheDeps {
  readonly records: RecordMap
  readonly kinds: ReadonlyMap<string, ContainerListDefinition>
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

  replicasOf(node: NodeId): ReadonlyMap<string, CachedContainerList> {
    return this.#byNode.get(node)?.replicas ?? noReplicas
  }

  /**
   * Returns our copy of a node's container list, or undefined if the copy is missing or outdated. A copy is current if
   * its root hash matches the one in the node's record.
   */
  upToDateList(node: NodeId, name: string): PagedList | undefined {
    const list = this.replicasOf(node).get(name)?.list
    return list &&
      list.root === findContainerListHeader(this.#deps.records.record(node), name)?.root
      ? list
      : undefined
  }

  isListMissing(node: NodeId, name: string): boolean {
    const missing = this.#byNode.get(node)?.missing.get(name)
    return missing !== undefined && !this.isUsingFallbackCopy(missing)
  }

  /**
   * True if our copy of the list came from the possibly truncated string that the node publishes for older agents. We
   * use this copy until we have fetched the complete list.
   */
  isUsingFallbackCopy({ node, name }: PendingListFetch): boolean {
    return (
      this.replicasOf(node).get(name)?.legacyString !== undefined &&
      this.#legacyStringOf(node, name) !== undefined
    )
  }

  restore(node: NodeId, name: string, list: PagedList): void {
    this.#replace(node, name, { list })
  }

  /**
   * Updates our copies of a node's container lists to match its current record, or removes them if it has no record.
   */
  syncWithRecord(node: NodeId, source?: NodeId): void {
    const record = this.#deps.records.record(node)
    const withText = [...this.#deps.kinds.values()].filter(
      (kind) => readLegacyContainerList(record, kind) !== undefined,
    )
    const names = new Set([...(record?.lists ?? []), ...withText].map(({ name }) => name))
    const known = this.#byNode.get(node)
    for (const name of [...(known?.replicas.keys() ?? []), ...(known?.missing.keys() ?? [])]) {
      if (names.has(name)) continue
      this.#clearMissing(node, name)
      this.#replace(node, name, undefined)
    }
    for (const name of names) this.#syncListWithRecord(node, name, source)
    if (!record) this.#byNode.delete(node)
  }

  /**
   * Returns the pages that we already have of a list that is being fetched. We send their hashes with each request, so
   * that the peer returns only the pages that differ.
   */
  pagesAlreadyHeld(missing: PendingListFetch): PagedList {
    return (
      this.#partlyFetchedLists.get(missing) ??
      this.replicasOf(missing.node).get(missing.name)?.list ??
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

  /**
   * Falls back to the legacy encoding of a node's container list, which is embedded in the node's record. It may be
   * truncated, but it is newer than our cached copy.
   */
  useLegacyText({ node, name }: Pick<PendingListFetch, 'node' | 'name'>): void {
    const legacyString = this.#legacyStringOf(node, name)
    const kind = this.#deps.kinds.get(name)
    const replica = this.replicasOf(node).get(name)
    if (!kind || legacyString === undefined || legacyString === replica?.legacyString) return
    const lines = kind.fromLegacyString(legacyString)
    const list = replaceAllLinesOfList(
      replica?.list ?? emptyPagedList,
      lines,
      this.#context.config.hash,
    )
    const isWhole =
      list.root === findContainerListHeader(this.#deps.records.record(node), name)?.root
    if (isWhole) this.#storeVerifiedList(node, name, list)
    else if (this.#hasRoom(node, name, list)) this.#replace(node, name, { list, legacyString })
  }

  #syncListWithRecord(node: NodeId, name: string, likelyPeer: NodeId | undefined): void {
    const head = findContainerListHeader(this.#deps.records.record(node), name)
    if (!head) {
      this.#clearMissing(node, name)
      return this.useLegacyText({ node, name })
    }
    const replica = this.replicasOf(node).get(name)
    const { missing: byName, changeBucket } = this.#listsOf(node)
    const { now } = this.#context
    // If the node exceeds its rate limit, ignore the incremental changes in its record. We will fetch its list later
    // instead.
    const usable = changeBucket.charge(0, now) > 0 ? withoutRecentChanges(head) : head
    const before = replica?.list ?? emptyPagedList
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
    if (!replica || replica.legacyString !== undefined) this.useLegacyText(missing)
    // The node has published a new record, so reset the backoff for fetching its container list. Keep the backoff if
    // the list is too large, or if we are using the fallback copy that the record embeds for older agents.
    if (this.isUsingFallbackCopy(missing) || missing.isTooLarge) return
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
    const fetched = sizeOfChangedPages(lists.replicas.get(name)?.list ?? emptyPagedList, list)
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
    const replica = this.replicasOf(node).get(name)
    this.#clearMissing(node, name)
    if (replica?.list !== list || replica.legacyString !== undefined)
      this.#replace(node, name, { list })
    return true
  }

  #hasRoom(node: NodeId, name: string, list: PagedList): boolean {
    const replicas = this.replicasOf(node)
    const growth = list.size - (replicas.get(name)?.list.size ?? 0)
    const ofNode = [...replicas.values()].reduce((sum, each) => sum + each.list.size, growth)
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

  #replace(node: NodeId, name: string, after: CachedContainerList | undefined): void {
    const { replicas } = this.#listsOf(node)
    this.#size += (after?.list.size ?? 0) - (replicas.get(name)?.list.size ?? 0)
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

  #legacyStringOf(node: NodeId, name: string): string | undefined {
    const kind = this.#deps.kinds.get(name)
    return kind && readLegacyContainerList(this.#deps.records.record(node), kind)
  }
}

const noReplicas: ReadonlyMap<string, CachedContainerList> = new Map()

export const findContainerListHeader = (
  record: NodeRecord | undefined,
  name: string,
): ContainerListHeader | undefined => record?.lists?.find((head) => head.name === name)
