/**
 * Helps (sponsors) nodes that join the cluster through this node, until they have connections of their own. Offers each
 * newcomer a different free subnet, and passes records between it and the cluster. Tells newcomers once all live nodes
 * have seen their subnet claims.
 */

import type { SubnetClaimant } from '../claims/subnet-claimant.ts'
import type { Prefix } from '../ip/prefix.ts'
import { isAgentOrHostDown } from '../liveness/failure-report-store.ts'
import type { LivenessTracker } from '../liveness/liveness-tracker.ts'
import { type ConnectedPeers, fullMeshNodeLimit } from '../records/connected-peers.ts'
import { type NodeId, recordUnlessTombstone } from '../records/record.ts'
import type { RecordChange, RecordMap } from '../records/record-map.ts'
import type { AgentContext } from '../step/agent-context.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import { buildDeltaMessages, buildDigestMessage } from './anti-entropy-messages.ts'

/**
 * How long this node passes records on for a joining peer. By then, the peer has had time to connect to other nodes
 * itself.
 */
const sponsorshipDurationMs = 10_000
/** Minimum interval between rounds of messages, so that a burst of updates is sent as one batch. */
const batchIntervalMs = 20
/**
 * Limit on the record updates queued for one peer. Updates beyond it reach the peer later, through
 * anti-entropy.
 */
const queuedUpdatesMax = 2 * fullMeshNodeLimit

export interface JoinSponsorDeps {
  readonly records: RecordMap
  readonly peers: ConnectedPeers
  readonly liveness: Pick<LivenessTracker, 'stateOf'>
  readonly claimant: Pick<SubnetClaimant, 'handleClusterAgreement' | 'findSubnetsToOffer'>
}

export class JoinSponsor {
  readonly #context: AgentContext
  readonly #deps: JoinSponsorDeps
  readonly #timer: Timer
  /**
   * The peers that are joining through this node, each with the time at which this node stops sponsoring it.
   */
  readonly #newcomers = new Map<NodeId, Millis>()
  /**
   * The subnets that we offered to each joining peer. Covers only peers that are connected and have not claimed a
   * subnet yet.
   */
  readonly #offeredSubnets = new Map<NodeId, readonly Prefix[]>()
  /** For each peer, the nodes whose records or tombstones we still have to send to that peer. */
  readonly #queuedUpdates = new Map<NodeId, Set<NodeId>>()
  /** The peers that were asked for the digest of their records and have not answered yet. */
  readonly #awaitedPeers = new Set<NodeId>()
  /** The digest of our records when we last polled our peers. We do not poll again until the digest changes. */
  #lastPolledDigest = ''
  #lastAgreedDigest = ''
  #lastBatchAt: Millis = Number.NEGATIVE_INFINITY

  constructor(context: AgentContext, deps: JoinSponsorDeps) {
    this.#context = context
    this.#deps = deps
    this.#timer = context.createTimer('sponsor', () => this.#flush())
  }

  isSponsoring(peer: NodeId): boolean {
    return (this.#newcomers.get(peer) ?? 0) > this.#context.now
  }

  /**
   * Helps a peer to join if it is new to the cluster: starts passing records on for it, and offers it free subnets. If
   * too many peers are already joining, this peer gets no help and must connect to other nodes by itself.
   */
  handleConnect(peer: NodeId): void {
    const context = this.#context
    const isNew = context.isInSync && !this.#deps.records.record(peer)
    if (!isNew || this.#newcomers.size >= fullMeshNodeLimit) return
    this.#newcomers.set(peer, context.now + sponsorshipDurationMs)
    this.#timer.dueIn(sponsorshipDurationMs)
    const subnets = this.#deps.claimant.findSubnetsToOffer(
      [...this.#offeredSubnets.values()].flat(),
    )
    this.#offeredSubnets.set(peer, subnets)
    context.send(peer, { type: 'welcome', subnets })
  }

  handleDisconnect(peer: NodeId): void {
    this.#offeredSubnets.delete(peer)
    this.#awaitedPeers.delete(peer)
  }

  handleRecordChange({ node, before, after, sender }: RecordChange): void {
    // Do nothing unless we are helping a peer to join, which is the only time that the timer is set.
    if (!this.#timer.isSet) return
    const { config, now } = this.#context
    const { claims = [] } = recordUnlessTombstone(after) ?? {}
    if (claims.length > 0) this.#offeredSubnets.delete(node)
    // Stop sponsoring a new peer that already has a confirmed subnet. Such a peer is not joining, but comes
    // from the other side of a network partition.
    if (!before && claims.some(({ state }) => state === 'confirmed')) this.#stopSponsoring(node)
    this.#timer.dueBy(Math.max(now, this.#lastBatchAt + batchIntervalMs))
    // Queue the changed record for the joining peers (`#newcomers`). If the record came from a joining peer and the
    // cluster is small, queue it for all peers. Our own record is left to gossip.
    if (node === config.self) return
    const { records, peers } = this.#deps
    const isForAll = sender && this.#newcomers.has(sender.peer) && records.size <= fullMeshNodeLimit
    for (const peer of isForAll ? peers.ids() : this.#newcomers.keys()) {
      const news = this.#queuedUpdates.get(peer) ?? new Set()
      if (peer !== node && peer !== sender?.peer && news.size < queuedUpdatesMax)
        this.#queuedUpdates.set(peer, news.add(node))
    }
  }

  /** Stops waiting for `peer`, which has now sent the digest of its node records. */
  handleDigestReceived(peer: NodeId): void {
    if (this.#awaitedPeers.delete(peer) && this.#awaitedPeers.size === 0) this.#timer.dueIn(0)
  }

  #flush(): void {
    const { now } = this.#context
    const { records } = this.#deps
    for (const [peer, news] of this.#queuedUpdates) {
      // Do not send the queued updates to a joining peer until it has published its first record. Until then, the peer
      // is still doing its initial sync.
      if (this.#newcomers.has(peer) && !records.record(peer)) continue
      for (const delta of buildDeltaMessages(
        records,
        { give: [...news], want: [], last: false },
        now,
      ))
        this.#context.send(peer, { ...delta, isSponsored: true })
      this.#queuedUpdates.delete(peer)
      this.#lastBatchAt = now
    }
    for (const [peer, until] of this.#newcomers) {
      if (until > now) this.#timer.dueBy(until)
      else this.#stopSponsoring(peer)
    }
    this.#confirmClaimsIfAllAgree()
  }

  #stopSponsoring(peer: NodeId): void {
    if (!this.#newcomers.delete(peer)) return
    this.#offeredSubnets.delete(peer)
    this.#queuedUpdates.delete(peer)
  }

  /**
   * Confirms tentative subnet claims early if all live nodes report the same digest of their records. Equal digests
   * show that every node has seen every claim, so any conflict would be known. Does nothing just after startup, when
   * this node may not know the whole cluster.
   */
  #confirmClaimsIfAllAgree(): void {
    const { records, peers, liveness, claimant } = this.#deps
    const { root } = records
    const { config, now, startedAt } = this.#context
    const { self, timing } = config
    if (this.#newcomers.size === 0 || now < startedAt + timing.settleMs) return
    const waiting = [self, ...this.#newcomers.keys()].filter((node) =>
      records.record(node)?.claims.some(({ state }) => state === 'tentative'),
    )
    if (waiting.length === 0 || root === this.#lastAgreedDigest || this.#awaitedPeers.size > 0)
      return
    if (records.size > fullMeshNodeLimit) return
    const living = records.members.filter(
      (node) => node !== self && !isAgentOrHostDown(liveness.stateOf(node)),
    )
    if (living.length === 0 || !living.every((node) => peers.isResponsive(node))) return
    const differingPeers = living.filter((node) => peers.get(node)?.root !== root)
    if (differingPeers.length === 0) {
      this.#lastAgreedDigest = root
      for (const node of waiting) {
        if (node === self) claimant.handleClusterAgreement()
        else this.#context.send(node, { type: 'agreed', root })
      }
    } else if (root !== this.#lastPolledDigest) {
      this.#lastPolledDigest = root
      for (const peer of differingPeers) {
        this.#awaitedPeers.add(peer)
        this.#context.send(peer, buildDigestMessage(records))
      }
    }
  }
}
