/**
 * Fetches other nodes' container lists from peers in pages (chunks), and serves the peers' requests.
 *
 * The exchange is stateless, because each request carries the hashes of the pages that the sender already has. So a
 * lost message does no harm, and any peer can answer the next request. Each request gets only one reply, so a large
 * list cannot hog the connection.
 */

import type { ConnectedPeers } from '../records/connected-peers.ts'
import type { NodeId } from '../records/record.ts'
import type { RecordMap } from '../records/record-map.ts'
import type { AgentContext } from '../step/agent-context.ts'
import { backoffMs } from '../step/backoff.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import { TokenBucket } from '../step/token-bucket.ts'
import { type ListSyncMessage, syncLimits } from '../vocabulary/sync-message.ts'
import type { ContainerListCache, PendingListFetch } from './container-list-cache.ts'
import {
  type ContainerListPage,
  containerListLimits,
  type PagedList,
  utf8LengthUpperBound,
} from './pages.ts'

type PageRequest = Extract<ListSyncMessage, { type: 'want-pages' }>
type PageReply = Extract<ListSyncMessage, { type: 'pages' }>

const concurrentRequestsMax = 8
/**
 * The range of the request timeout. The timeout grows while a peer does not answer, so that even an overloaded peer
 * can reply in time.
 */
const requestTimeoutRange = { minMs: 1_000, maxMs: 8_000 }
/**
 * Backoff between attempts to fetch a container list. The first retries are quick, because the peer is probably still
 * fetching the list itself.
 */
const retryBackoff = { minMs: 25, maxMs: 30_000 }
/**
 * Per-peer rate limits on transferring container lists, in bytes. Both are below the connection's own limit, so that
 * transfers never delay heartbeats.
 */
const perPeerRateLimits = {
  fetching: { burst: 16 * 2 ** 20, perMinute: 15 * 2 ** 20 },
  serving: { burst: 20 * 2 ** 20, perMinute: 20 * 2 ** 20 },
}
/** The bytes that encoding adds to a message for each container list, and for each page (chunk) of a list. */
const overheadBytes = { list: 128, page: 8 }

interface PeerExchangeState {
  readonly fetchBucket: TokenBucket
  readonly serveBucket: TokenBucket
  /** The earliest time at which we may ask this peer for more pages of container lists. */
  rateLimitedUntil: Millis
  /** The number of consecutive requests to this peer that timed out. */
  consecutiveTimeouts: number
  request?:
    | { readonly id: number; readonly wants: PendingListFetch[]; readonly until: Millis }
    | undefined
}

export interface ContainerListFetcherDeps {
  readonly records: RecordMap
  readonly peers: ConnectedPeers
  readonly replicas: ContainerListCache
  /**
   * Returns our copy of a node's container list, or undefined if the copy is missing or outdated. This works for our
   * own lists too.
   */
  upToDateList(node: NodeId, name: string): PagedList | undefined
}

export class ContainerListFetcher {
  readonly #context: AgentContext
  readonly #deps: ContainerListFetcherDeps
  readonly #timer: Timer
  readonly #peerStates = new Map<NodeId, PeerExchangeState>()
  #lastId = 0

  constructor(context: AgentContext, deps: ContainerListFetcherDeps) {
    this.#context = context
    this.#deps = deps
    this.#timer = context.createTimer('pages', () => context.wake('lists'))
  }

  get #sourcePeers(): NodeId[] {
    const { peers, records } = this.#deps
    return peers.ids().filter((peer) => peers.isResponsive(peer) && records.record(peer))
  }

  /**
   * Retries fetching the missing container lists without waiting for their backoff. Called when a new peer connects,
   * because it may have data that the other peers lack.
   */
  retryAll(): void {
    for (const missing of this.#deps.replicas.unfetchedLists) {
      if (!Number.isFinite(missing.dueAt) || missing.isTooLarge) continue
      missing.failures = 0
      missing.dueAt = this.#context.now
    }
  }

  handlePeerDisconnected(peer: NodeId): void {
    for (const missing of this.#peerStates.get(peer)?.request?.wants ?? [])
      this.#scheduleRetry(missing)
    this.#peerStates.delete(peer)
  }

  /** Asks peers for the missing pages (chunks) of the container lists that are due to be fetched. */
  requestMissingPages(): void {
    const { now, rng } = this.#context
    const { replicas } = this.#deps
    const awaited = this.#expireRequests()
    if (replicas.unfetchedLists.size === 0) return
    const sources = this.#sourcePeers
    const start = Math.floor(rng() * sources.length)
    const idle = [...sources.slice(start), ...sources.slice(0, start)].filter((peer) => {
      const { request, rateLimitedUntil } = this.#peerStateOf(peer)
      if (rateLimitedUntil > now) this.#timer.dueBy(rateLimitedUntil)
      return !request && rateLimitedUntil <= now
    })
    const batches = new Map<NodeId, PendingListFetch[]>()
    const hasRoom = (peer: NodeId): boolean =>
      batches.has(peer)
        ? (batches.get(peer)?.length ?? 0) < containerListLimits.listsPerRequest
        : awaited + batches.size < concurrentRequestsMax
    for (const missing of replicas.unfetchedLists) {
      const dueAt = Math.max(missing.dueAt, replicas.rateLimitedUntil(missing.node))
      if (dueAt > now) {
        this.#timer.dueBy(dueAt)
        continue
      }
      const likely = likelySource(missing, sources)
      const peer = idle.find((each) => (likely ?? each) === each && hasRoom(each))
      if (peer) batches.set(peer, [...(batches.get(peer) ?? []), missing])
    }
    for (const [peer, wants] of batches) this.#request(peer, wants)
  }

  handle(peer: NodeId, message: ListSyncMessage): void {
    if (!this.#deps.peers.has(peer)) return
    if (message.type === 'want-pages') this.#handleRequest(peer, message)
    else this.#handleReply(peer, message)
  }

  /** Fails the requests that have timed out. Returns how many requests are still waiting for an answer. */
  #expireRequests(): number {
    let awaited = 0
    for (const partner of this.#peerStates.values()) {
      if (!partner.request) continue
      if (partner.request.until > this.#context.now) {
        awaited += 1
        this.#timer.dueBy(partner.request.until)
        continue
      }
      for (const missing of partner.request.wants) this.#scheduleRetry(missing)
      partner.request = undefined
      partner.consecutiveTimeouts += 1
    }
    return awaited
  }

  #request(peer: NodeId, wants: PendingListFetch[]): void {
    const until =
      this.#context.now +
      backoffMs(requestTimeoutRange, this.#peerStateOf(peer).consecutiveTimeouts + 1)
    this.#lastId += 1
    this.#peerStateOf(peer).request = { id: this.#lastId, wants, until }
    this.#timer.dueBy(until)
    for (const missing of wants) missing.dueAt = Number.POSITIVE_INFINITY
    this.#context.send(peer, {
      type: 'want-pages',
      id: this.#lastId,
      lists: wants.map((missing) => {
        const { size, hashes } = this.#deps.replicas.pagesAlreadyHeld(missing)
        return { node: missing.node, name: missing.name, hashes: size > 0 ? hashes : [] }
      }),
    })
  }

  #handleRequest(peer: NodeId, request: PageRequest): void {
    const { now } = this.#context
    const { serveBucket } = this.#peerStateOf(peer)
    if (serveBucket.charge(0, now) > 0) return
    const answer = buildReplyToPageRequest(request, this.#deps.upToDateList)
    serveBucket.charge(bytesIn(answer), now)
    this.#context.send(peer, answer)
  }

  #handleReply(peer: NodeId, answer: PageReply): void {
    const { id, lists, isCut } = answer
    const { now } = this.#context
    const partner = this.#peerStateOf(peer)
    const { request } = partner
    if (request?.id !== id) return
    partner.request = undefined
    partner.consecutiveTimeouts = 0
    const bytes = bytesIn(answer)
    partner.rateLimitedUntil = now + partner.fetchBucket.charge(bytes, now)
    for (const [at, missing] of request.wants.entries()) {
      this.#deps.replicas.addPages(missing, lists[at] ?? [])
      const isUnfinished = isCut && at >= lists.length - 1 && !missing.isTooLarge
      if (isUnfinished) missing.truncatedReplies += 1
      // If the reply was truncated, request the rest immediately. After too many truncated replies, count a failure, so
      // that another peer is tried.
      if (isUnfinished && missing.truncatedReplies % containerListLimits.pages > 0)
        missing.dueAt = now
      else this.#scheduleRetry(missing)
    }
  }

  /** Schedules another attempt to fetch a list, after a backoff. Safe to call even if the list has since arrived. */
  #scheduleRetry(missing: PendingListFetch): void {
    const { now, rng } = this.#context
    missing.failures += 1
    missing.dueAt =
      now +
      (missing.isTooLarge ? retryBackoff.maxMs : backoffMs(retryBackoff, missing.failures, rng))
  }

  #peerStateOf(peer: NodeId): PeerExchangeState {
    const partner = this.#peerStates.get(peer) ?? {
      fetchBucket: new TokenBucket(perPeerRateLimits.fetching),
      serveBucket: new TokenBucket(perPeerRateLimits.serving),
      rateLimitedUntil: 0,
      consecutiveTimeouts: 0,
    }
    this.#peerStates.set(peer, partner)
    return partner
  }
}

/**
 * Builds the reply to a peer that is fetching container lists. The reply has the pages that the peer lacks, as many as
 * fit into one message.
 */
export function buildReplyToPageRequest(
  { id, lists: wanted }: PageRequest,
  upToDateList: ContainerListFetcherDeps['upToDateList'],
): PageReply {
  const lists: ContainerListPage[][] = []
  let bytes = 0
  for (const { node, name, hashes } of wanted) {
    const list = upToDateList(node, name)
    const pages: ContainerListPage[] = []
    lists.push(pages)
    bytes += overheadBytes.list
    for (const [index, text] of list?.pages.entries() ?? []) {
      if (list?.hashes[index] === (hashes[index] ?? '')) continue
      bytes += utf8LengthUpperBound(text) + overheadBytes.page
      if (bytes > syncLimits.targetBytes) return { type: 'pages', id, lists, isCut: true }
      pages.push([index, text])
    }
  }
  return { type: 'pages', id, lists, isCut: false }
}

const bytesIn = ({ lists }: PageReply): number =>
  lists
    .flat()
    .reduce(
      (sum, [, text]) => sum + utf8LengthUpperBound(text) + overheadBytes.page,
      lists.length * overheadBytes.list,
    )

/**
 * Returns the peer that is most likely to have a container list that we need to fetch. Returns undefined on every
 * second attempt, so that the caller tries other peers too.
 */
function likelySource(
  { node, likelyPeer, failures }: PendingListFetch,
  sources: readonly NodeId[],
): NodeId | undefined {
  if (failures % 2 === 1) return undefined
  return [node, likelyPeer].find((peer) => peer !== undefined && sources.includes(peer))
}
