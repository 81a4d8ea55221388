/**
 * Chooses this node's neighbours in the gossip overlay: the nodes that it stays connected to. The choice depends only
 * on the list of members.
 */

import { isAgentOrHostDown } from '../liveness/failure-report-store.ts'
import type { LivenessTracker } from '../liveness/liveness-tracker.ts'
import { type ConnectedPeers, fullMeshNodeLimit } from '../records/connected-peers.ts'
import { type NodeId, recordUnlessTombstone, type SignedEntry } from '../records/record.ts'
import type { RecordChange, RecordMap } from '../records/record-map.ts'
import { ringNeighbours } from '../records/ring.ts'
import type { AgentContext } from '../step/agent-context.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import { fnv1aWithFinalizer } from '../text/fnv1a.ts'
import type { DesiredPeerConnection } from '../vocabulary/effect.ts'
import type { ClusterJoiner } from './cluster-joiner.ts'

/**
 * The expected number of random overlay neighbours, in addition to the adjacent nodes on the ring of ids. They keep the
 * overlay's diameter small.
 */
const randomNeighbourCount = 6
/**
 * In a cluster too large for a full mesh, membership changes are batched for this long before the overlay is
 * recomputed.
 */
const membershipBatchMs = 100

/**
 * Returns the nodes that `self` should stay connected to, in ascending order. The relation is symmetric.
 *
 * Two nodes are random neighbours if the hash of their ids is below a threshold. The threshold changes only when the
 * cluster doubles or halves, so a single join or departure affects few connections.
 */
export function selectGossipNeighbours(
  self: NodeId,
  members: Iterable<NodeId>,
  { meshMax = fullMeshNodeLimit, hashOf = (other: NodeId) => pairHash(self, other) } = {},
): NodeId[] {
  const ring = [...new Set([...members, self])].sort()
  const nearest = ringNeighbours(self, ring, () => true)
  const bound = (2 ** 32 * randomNeighbourCount) / 2 ** Math.ceil(Math.log2(ring.length))
  const isWanted = (other: NodeId): boolean =>
    ring.length <= meshMax || nearest.has(other) || hashOf(other) < bound
  return ring.filter((other) => other !== self && isWanted(other))
}

const pairHash = (a: NodeId, b: NodeId): number =>
  a < b ? fnv1aWithFinalizer(a + b) : fnv1aWithFinalizer(b + a)

/**
 * How long to keep a connection that is no longer needed. The delay gives a new node time to find other peers, and
 * avoids reconnecting when nodes come and go.
 */
const closeUnneededDelayMs = 20_000
/**
 * How long a joining node delays dialling its gossip neighbours, because handshakes are the most expensive part of a
 * join. During the delay, its sponsor (the peer that it joined through) passes records on for it.
 * - `quietMs`: dialling starts once the sponsor has been quiet for this long.
 * - `waitMsMax`: the longest delay for the nodes that this one watches. It is shorter than the failure detection time.
 * - `meshWaitMsMax`: the longest delay for the rest of a full mesh, which also waits for all claims to be confirmed.
 * - `immediateDialsMax`: a node with at most this many neighbours dials them without delay.
 */
const dialDelay = { quietMs: 1_000, waitMsMax: 3_000, meshWaitMsMax: 8_000, immediateDialsMax: 4 }
/**
 * A cluster of more than `meshMax` nodes builds a full mesh only once no node has joined for `quietMs`. A growing
 * cluster may soon be too large for a full mesh, so building the mesh early would waste connections.
 */
const growthLimits = { meshMax: 16, quietMs: 30_000 }

export interface PeerOverlayDeps {
  readonly records: RecordMap
  readonly peers: ConnectedPeers
  readonly liveness: LivenessTracker
  readonly joiner: Pick<ClusterJoiner, 'handleMembershipChange'>
}

/** Keeps this node connected to its neighbours among the living nodes, and closes connections that it does not need. */
export class PeerOverlay {
  readonly #context: AgentContext
  readonly #deps: PeerOverlayDeps
  readonly #timer: Timer
  /**
   * The peers whose connections this node no longer needs, because they are not its gossip neighbours. Each maps to
   * the time at which its connection became unneeded.
   */
  readonly #unneededSince = new Map<NodeId, Millis>()
  /**
   * For each other node, a hash of its id combined with ours. Cached, because hashing thousands of ids would stall
   * every recomputation of the overlay.
   */
  readonly #pairHashes = new Map<NodeId, number>()
  /** The nodes that the transport was last told to stay connected to. */
  #selectedPeers: ReadonlySet<NodeId> = new Set()
  /** The peer that brings this node up to date after it joins, and when that peer last sent an update. */
  #sponsor: { readonly peer: NodeId; readonly at: Millis } | undefined
  /**
   * When this node began to postpone dialling new gossip peers, or undefined if it is not postponing. It does so while
   * node records are still arriving.
   */
  #dialPostponedSince: Millis | undefined

  constructor(context: AgentContext, deps: PeerOverlayDeps) {
    this.#context = context
    this.#deps = deps
    this.#timer = context.createTimer('overlay', () => {
      deps.joiner.handleMembershipChange()
      this.#recompute()
    })
  }

  recomputeIn(delayMs: Millis): void {
    this.#timer.dueIn(delayMs)
  }

  handleRecordChange({ node, before, after }: RecordChange): void {
    if (!recordUnlessTombstone(after)) this.#pairHashes.delete(node)
    if (addressesKeyOf(before) !== addressesKeyOf(after))
      this.recomputeIn(this.#deps.records.size <= fullMeshNodeLimit ? 0 : membershipBatchMs)
  }

  /**
   * Called when a peer connects. If the cluster is too large for a full mesh, schedules a check of whether to keep that
   * connection.
   */
  handleConnect(): void {
    if (this.#deps.records.size > fullMeshNodeLimit) this.#timer.dueIn(closeUnneededDelayMs)
  }

  handleDisconnect(peer: NodeId): void {
    const isSponsor = this.#sponsor?.peer === peer
    if (isSponsor) this.#sponsor = undefined
    if (isSponsor || this.#dialPostponedSince !== undefined) this.#timer.dueIn(0)
  }

  /**
   * Called for each message that `peer` sends to bring this newly joined node up to date. While those messages keep
   * arriving, this node postpones dialling new neighbours.
   */
  handleSponsorMessage(peer: NodeId): void {
    this.#sponsor = { peer, at: this.#context.now }
  }

  readonly #hashOf = (node: NodeId): number => {
    const hash = this.#pairHashes.get(node) ?? pairHash(this.#context.config.self, node)
    this.#pairHashes.set(node, hash)
    return hash
  }

  get #lastSponsorMessageAt(): Millis {
    return this.#sponsor?.at ?? Number.NEGATIVE_INFINITY
  }

  #recompute(): void {
    const liveness = this.#deps.liveness
    const living = this.#deps.records.members.filter(
      (node) => !isAgentOrHostDown(liveness.stateOf(node)),
    )
    const { sites } = liveness
    const wanted = this.#selectWantedPeers(living)
    const mayBeBehindNat = this.#mayBeBehindNat
    this.#selectedPeers = new Set(this.#peersToConnectNow(wanted))
    const peers = [...this.#selectedPeers].map(
      (id): DesiredPeerConnection => ({
        id,
        watched: liveness.needsHeartbeats(id),
        addresses: sites.dialableAddresses(id, this.#deps.records.record(id)?.addresses ?? []),
        ...(mayBeBehindNat && !sites.isBehindNat(id) && { mustDial: true }),
      }),
    )
    this.#context.emit({ type: 'connect', peers })
    this.#closeUnneededConnections(new Set(wanted), living.length)
  }

  /**
   * Returns the nodes in `wanted` to connect to now. New neighbours may be left out while a peer is still sending us
   * node records, because those records can change which neighbours we need.
   */
  #peersToConnectNow(wanted: readonly NodeId[]): readonly NodeId[] {
    const { now, isInSync } = this.#context
    const old = wanted.filter((id) => this.#selectedPeers.has(id) || this.#deps.peers.has(id))
    const since = this.#dialPostponedSince ?? now
    const { records, peers, liveness } = this.#deps
    const isMesh = records.size <= fullMeshNodeLimit
    const isBusy = !isInSync || (isMesh && this.#isAmidClaims)
    const calmAt = (isBusy ? now : this.#lastSponsorMessageAt) + dialDelay.quietMs
    const watchedAt = since + dialDelay.waitMsMax
    const until = Math.min(calmAt, isMesh ? since + dialDelay.meshWaitMsMax : watchedAt)
    const waits =
      wanted.length > Math.max(old.length, dialDelay.immediateDialsMax) &&
      peers.size > 0 &&
      now < until
    this.#dialPostponedSince = waits ? since : undefined
    if (!waits) return wanted
    this.#timer.dueBy(until)
    if (now >= watchedAt)
      return wanted.filter((id) => old.includes(id) || liveness.needsHeartbeats(id))
    this.#timer.dueBy(watchedAt)
    return old
  }

  /** True if this node has just joined, and some claim is still tentative. A busy sponsor can be quiet for seconds. */
  get #isAmidClaims(): boolean {
    const { records } = this.#deps
    const isTentative = (node: NodeId) =>
      records.record(node)?.claims.some(({ state }) => state === 'tentative')
    return (
      this.#context.now < this.#lastSponsorMessageAt + dialDelay.meshWaitMsMax &&
      records.members.some(isTentative)
    )
  }

  /**
   * Returns the nodes to connect to. Publicly reachable nodes form one overlay, and each group of nodes behind the
   * same NAT forms its own. The overlays are joined by the connections that nodes keep for failure detection.
   */
  #selectWantedPeers(living: readonly NodeId[]): NodeId[] {
    const { self } = this.#context.config
    const { sites, monitoredNodes } = this.#deps.liveness
    const possible = living.filter((node) => sites.mayConnect(node))
    if (living.length <= fullMeshNodeLimit) {
      const grownAt = this.#lastSponsorMessageAt + growthLimits.quietMs
      if (living.length <= growthLimits.meshMax || grownAt <= this.#context.now)
        return selectGossipNeighbours(self, possible)
      this.#timer.dueBy(grownAt)
      const sparse = new Set(selectGossipNeighbours(self, possible, growthLimits))
      const isWanted = (node: NodeId) =>
        sparse.has(node) || monitoredNodes.has(node) || this.#deps.peers.has(node)
      return possible.filter(isWanted)
    }
    const { alike = [], others = [] } = Object.groupBy(possible, (node) =>
      sites.isBehindNat(node) === sites.isBehindNat(self) ? 'alike' : 'others',
    )
    // If we cannot connect directly to some other node behind NAT, stay connected to our relays, so that we can still
    // exchange messages. For example, the node may share our public address but be on a separate LAN.
    const isSplit = alike.some((node) => sites.isBehindNat(node) && !sites.canConnect(node))
    const relays = (isSplit && this.#deps.records.record(self)?.wireguard?.relays) || []
    const isWanted = (node: NodeId) => monitoredNodes.has(node) || relays.includes(node)
    return [
      ...selectGossipNeighbours(self, alike, { hashOf: this.#hashOf }),
      ...others.filter(isWanted),
    ]
  }

  /** True if this node is known to be behind NAT, or probably is because a peer on the same LAN is. */
  get #mayBeBehindNat(): boolean {
    const { self, publicAddresses = [] } = this.#context.config
    const isHiddenNeighbour = (peer: NodeId) => {
      const record = this.#deps.records.record(peer)
      return record?.nat && this.#deps.peers.isConnectedFromOwnAddress(record)
    }
    return (
      this.#deps.liveness.sites.isBehindNat(self) ||
      (publicAddresses.length === 0 && this.#deps.peers.ids().some(isHiddenNeighbour))
    )
  }

  /**
   * Closes unneeded connections to nodes outside `wanted`, the set of our gossip neighbours. Closes none until most of
   * those neighbours are connected.
   */
  #closeUnneededConnections(wanted: ReadonlySet<NodeId>, liveNodeCount: number): void {
    const { now } = this.#context
    const unneeded = this.#deps.peers.ids().filter((id) => !wanted.has(id) && this.#isUnneeded(id))
    for (const id of this.#unneededSince.keys()) {
      if (!unneeded.includes(id)) this.#unneededSince.delete(id)
    }
    if (liveNodeCount <= fullMeshNodeLimit || unneeded.length === 0) return
    const connected = [...wanted].filter((id) => this.#deps.peers.has(id)).length
    let nextMs = closeUnneededDelayMs
    for (const id of unneeded) {
      const since = this.#unneededSince.get(id) ?? now
      this.#unneededSince.set(id, since)
      const waitMs = since + closeUnneededDelayMs - now
      if (waitMs > 0) nextMs = Math.min(nextMs, waitMs)
      else if (connected * 2 > wanted.size) this.#context.emit({ type: 'disconnect', peer: id })
    }
    this.#timer.dueIn(nextMs)
  }

  /**
   * True if the connection to `node` can be closed: the node is alive, and neither side monitors the other. Nodes that
   * are reported as down stay connected, so that they can learn of the report and refute it.
   */
  #isUnneeded(node: NodeId): boolean {
    const record = this.#deps.records.record(node)
    const { monitoredNodes, sites } = this.#deps.liveness
    // Keep the connection if we cannot dial the peer. Only the peer could reopen it, so the peer decides when to close
    // it.
    if (!sites.canDial(node)) return false
    if (!record || monitoredNodes.has(node) || this.#deps.liveness.stateOf(node) !== 'alive')
      return false
    // Keep the connection if the peer may be monitoring us for failure. The peer monitors its nearest neighbours on
    // the ring of node ids, so it may reach us by skipping the nodes that it reports as down.
    const reportedDown = new Set(record.observed.map((each) => each.node))
    if (reportedDown.size === 0) return true
    const monitoredByPeer = ringNeighbours(
      node,
      this.#deps.records.members,
      (each) => !reportedDown.has(each),
    )
    return !monitoredByPeer.has(this.#context.config.self)
  }
}

/** Returns the node's addresses as a comparable string, or undefined if the node has left or been evicted. */
const addressesKeyOf = (entry: SignedEntry | undefined): string | undefined =>
  recordUnlessTombstone(entry)?.addresses.join()
