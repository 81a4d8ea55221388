/**
 * Schedules and runs anti-entropy, which repairs whatever gossip has missed. Also compares wall clocks with peers.
 *
 * This node compares the digest of its records with a peer's:
 * - on each new connection;
 * - periodically, with a random peer;
 * - soon after a comparison has brought new entries;
 * - at growing intervals while a peer's digest keeps differing, unless this node is overloaded.
 *
 * Connected nodes therefore converge on the same records even if gossip is lost. A joining node counts as in sync after
 * its first completed exchange. anti-entropy-messages.ts describes the messages.
 */

import type { AdmissionControl } from '../admission/admission-control.ts'
import type { KeyRotation } from '../admission/key-rotation.ts'
import type { SubnetClaimant } from '../claims/subnet-claimant.ts'
import type { ConnectedPeers } from '../records/connected-peers.ts'
import type { NodeId } from '../records/record.ts'
import type { RecordChange, RecordMap } from '../records/record-map.ts'
import type { AgentContext } from '../step/agent-context.ts'
import { HostOverloadTracker } from '../step/host-overload-tracker.ts'
import { unreachable } from '../step/invariant.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import type {
  DeltaMessage,
  HealthMessage,
  ListSyncMessage,
  SyncMessage,
} from '../vocabulary/sync-message.ts'
import {
  buildDigestMessage,
  buildReplyToBucketDigests,
  buildReplyToDigest,
  buildReplyToEntryRequest,
  buildReplyToSummary,
} from './anti-entropy-messages.ts'
import type { ClusterJoiner } from './cluster-joiner.ts'
import type { GossipEntryReceiver } from './gossip-entry-receiver.ts'
import type { JoinSponsor } from './join-sponsor.ts'
import { PeerClockOffsets } from './peer-clock-offsets.ts'
import type { PeerOverlay } from './peer-overlay.ts'
import { isRoutineChange } from './routine-change.ts'

/**
 * How long a peer's digest may differ from ours before records are compared. Brief differences are normal while gossip
 * is in flight.
 */
const mismatchGraceMs = 1_000
const earlyRoundDelayMs = 200
/**
 * How long to tolerate a peer's digest differing from ours only by routine changes. Both times count from when the
 * digests last matched:
 * - `deferCompareMs`: how long we put off comparing records with the peer.
 * - `countsAsInSyncMs`: how long the peer still counts as in sync.
 */
const routineChangeTolerance = { deferCompareMs: 20_000, countsAsInSyncMs: 60_000 }

export interface AntiEntropyDeps {
  readonly records: RecordMap
  readonly peers: ConnectedPeers
  readonly admission: AdmissionControl
  readonly rotation: KeyRotation
  readonly receiver: GossipEntryReceiver
  readonly joiner: ClusterJoiner
  readonly claimant: SubnetClaimant
  readonly sponsor: JoinSponsor
  readonly overlay: PeerOverlay
}

export class AntiEntropy {
  readonly #context: AgentContext
  readonly #deps: AntiEntropyDeps
  readonly #mismatchTimer: Timer
  readonly #antiEntropyTimer: Timer
  readonly #clocks = new PeerClockOffsets()
  /** The digest of this node's records that was last sent to peers. */
  #lastSentDigest = ''
  /** The current delay before comparing again with peers whose digests still differ. It grows with each attempt. */
  #compareBackoffMs = mismatchGraceMs
  /** When each peer's digest last matched ours. Cleared when a record changes, unless the change is routine. */
  readonly #digestMatchedAt = new Map<NodeId, Millis>()
  #routineChangeAt: Millis = Number.NEGATIVE_INFINITY
  /** True if any node's record has changed since we last sent our digest. Routine changes do not count. */
  #haveRecordsChanged = false
  readonly #overload = new HostOverloadTracker()
  readonly #reportedClockSkews = new Set<string>()

  constructor(context: AgentContext, deps: AntiEntropyDeps) {
    this.#context = context
    this.#deps = deps
    this.#mismatchTimer = context.createTimer('agreement', () => this.#compareWithDifferingPeers())
    this.#antiEntropyTimer = context.createTimer('anti-entropy', () =>
      this.#compareWithRandomPeer(),
    )
  }

  start(): void {
    this.#antiEntropyTimer.dueIn(this.#context.config.timing.antiEntropyMs)
  }

  /** Schedules an early anti-entropy round, to propagate changes that gossip does not carry. */
  scheduleEarlyRound(): void {
    this.#antiEntropyTimer.dueIn(earlyRoundDelayMs * (0.5 + this.#context.rng()))
  }

  handleConnect(peer: NodeId): void {
    const { records, admission, peers } = this.#deps
    const hasLowerId = this.#context.config.self < peer
    this.#sendClock(peer)
    this.#compareBackoffMs = mismatchGraceMs
    this.#mismatchTimer.dueIn(mismatchGraceMs)
    if (hasLowerId) admission.sendTrustDigest(peer)
    // Start comparing record digests with the peer. Only one side needs to start, so the node with the lower id does.
    // A joining or restarted node starts regardless of its id, because only the reply tells it that it has caught up.
    const mayBeBehind = !this.#context.isInSync || (!peers.hasCaughtUp && records.record(peer))
    if (hasLowerId || mayBeBehind) this.#context.send(peer, buildDigestMessage(records))
  }

  handleDisconnect(peer: NodeId): void {
    this.#digestMatchedAt.delete(peer)
    this.#clocks.handleDisconnect(peer)
    this.#updateClockSkewReport(`clock/${peer}`, 0, { node: peer, name: '' })
    this.reportClockSkew()
  }

  #compareWithRandomPeer(): void {
    const { records, peers, admission } = this.#deps
    const { config, rng } = this.#context
    const ids = peers.ids()
    const peer = ids[Math.floor(rng() * ids.length)]
    if (peer) {
      admission.sendTrustDigest(peer)
      if (this.#clocks.seemsBehind(peer)) this.#sendClock(peer)
      this.#context.send(peer, buildDigestMessage(records))
    }
    // Add jitter, so that nodes that started together do not all run anti-entropy at the same moment.
    this.#antiEntropyTimer.dueIn(config.timing.antiEntropyMs * (0.75 + rng() / 2))
  }

  probeDifferingPeers(): void {
    const { records, peers } = this.#deps
    for (const peer of peers.idsWithDifferentDigest(records.root))
      this.#context.send(peer, buildDigestMessage(records))
  }

  /** Returns whether the peer has the same records as this node, or undefined before the first comparison. */
  hasSameRecords(peer: NodeId): boolean | undefined {
    const { records, peers, rotation } = this.#deps
    const root = peers.get(peer)?.root
    if (root === undefined) return undefined
    // During a key rotation, count a peer with a different cluster key as agreeing, because its records are expected
    // to differ from ours. If this hides a real difference, periodic anti-entropy still repairs it.
    if (rotation.usesDifferentKey(peer)) return true
    return (
      root === records.root ||
      this.#mayDifferOnlyRoutinely(peer, routineChangeTolerance.countsAsInSyncMs)
    )
  }

  handleRecordChange(change: RecordChange): void {
    if (isRoutineChange(change, this.#deps.records)) this.#routineChangeAt = this.#context.now
    else this.#haveRecordsChanged = true
    this.#context.wake('digest')
  }

  /** If this node's digest has changed, passes it to the transport and schedules a new comparison with the peers. */
  flush(): void {
    const { records, peers } = this.#deps
    const { root } = records
    const { now, rng } = this.#context
    const before = this.#lastSentDigest
    const hasNews = this.#haveRecordsChanged
    this.#haveRecordsChanged = false
    if (root === before) return
    if (hasNews) this.#digestMatchedAt.clear()
    else for (const peer of peers.ids()) this.#recordDigestMatch(peer, before)
    this.#lastSentDigest = root
    this.#compareBackoffMs = mismatchGraceMs
    this.#context.emit({ type: 'digest', root })
    if (peers.size === 0) return
    const at = now + mismatchGraceMs * (0.75 + rng() / 2)
    // Postpone the comparison with peers after a real change, but not after a routine one. Container updates may
    // never stop, so the comparison would never run.
    if (hasNews) this.#mismatchTimer.dueAt(at)
    else this.#mismatchTimer.dueBy(at)
  }

  handleCpuStarvation(): void {
    this.#overload.recordOverload(this.#context.now)
  }

  handleDigest(peer: NodeId, root: string): void {
    this.#recordPeerDigest(peer, root)
    if (root === this.#deps.records.root || this.#mismatchTimer.isSet) return
    this.#mismatchTimer.dueIn(mismatchGraceMs)
  }

  /**
   * Compares records with every peer whose digest differs from ours, and repeats until all peers agree. Both sides
   * learn the result of a comparison, so normally only the side with the lower node id starts it.
   */
  #compareWithDifferingPeers(): void {
    const { records, peers, rotation } = this.#deps
    const { self, timing } = this.#context.config
    const { now } = this.#context
    // Postpone comparing digests with peers while this node is overloaded. The digests differ because this node is
    // behind on gossip, and comparing them would only add to its load.
    if (this.#isOverloaded) return this.#mismatchTimer.dueAt(this.#overload.resumeAt)
    const differingPeers = peers
      .idsWithDifferentDigest(records.root)
      .filter((peer) => !rotation.usesDifferentKey(peer) || this.hasSameRecords(peer) === undefined)
    const isChurning = now - this.#routineChangeAt < mismatchGraceMs / 2
    for (const peer of differingPeers) {
      if (isChurning && this.#mayDifferOnlyRoutinely(peer, routineChangeTolerance.deferCompareMs))
        continue
      if (self < peer || peers.waitOneRound(peer))
        this.#context.send(peer, buildDigestMessage(records))
    }
    if (differingPeers.length === 0) return
    // Back off, so that two nodes that cannot agree do not keep querying each other at a high rate.
    this.#mismatchTimer.dueIn(this.#compareBackoffMs)
    this.#compareBackoffMs = Math.min(this.#compareBackoffMs + 500, timing.antiEntropyMs)
  }

  handle(
    peer: NodeId,
    message: Exclude<SyncMessage, { type: 'path' | 'nat' } | HealthMessage | ListSyncMessage>,
  ): void {
    const { records, admission, joiner, claimant, overlay } = this.#deps
    if ('root' in message) this.#recordPeerDigest(peer, message.root)
    switch (message.type) {
      case 'probe': {
        const answer = buildReplyToDigest(records, message.root)
        this.#context.send(peer, answer)
        if (answer.type === 'match') joiner.completeInitialSync('peer')
        return
      }
      case 'match':
        // The peer's digest equals the one that we sent, so we have all of the peer's records. That completes our
        // initial synchronization.
        return joiner.completeInitialSync('peer')
      case 'welcome':
        if (this.#context.isInSync) return
        overlay.handleSponsorMessage(peer)
        return claimant.handleSubnetOffer(message.subnets)
      case 'agreed':
        return message.root === records.root ? claimant.handleClusterAgreement() : undefined
      case 'buckets':
        return this.#sendReplies(peer, buildReplyToBucketDigests(records, message.buckets))
      case 'summary':
        // Reply, but do not count this exchange as our initial sync. The peer started the exchange, so only the peer
        // learns when it is complete.
        return this.#sendReplies(peer, buildReplyToSummary(records, message, this.#context.now))
      case 'clock':
        return this.#handleClock(peer, message.wallMs)
      case 'trust':
        return admission.handleDigest(peer, message)
      case 'papers':
        return admission.receiveCredentials(message.credentials, peer)
      case 'delta':
        return this.#handleDelta(peer, message)
      default:
        return unreachable(message)
    }
  }

  /** Reports clock skew on this node and on its peers. Skips peers whose names are not known yet. */
  reportClockSkew(): void {
    const { records, peers, claimant } = this.#deps
    const own = this.#clocks.ownAheadMs
    claimant.clockAheadMs = own
    this.#updateClockSkewReport('clock-self', own, {
      node: undefined,
      name: this.#context.config.name,
    })
    for (const node of peers.ids()) {
      const name = records.record(node)?.name
      if (name === undefined) continue
      this.#updateClockSkewReport(`clock/${node}`, this.#clocks.aheadMs(node), { node, name })
    }
  }

  get #isOverloaded(): boolean {
    return this.#context.now < this.#overload.resumeAt
  }

  #recordPeerDigest(peer: NodeId, root: string): void {
    this.#deps.peers.handleDigest(peer, root)
    this.#deps.sponsor.handleDigestReceived(peer)
    this.#recordDigestMatch(peer, this.#deps.records.root)
  }

  #recordDigestMatch(peer: NodeId, root: string): void {
    if (this.#deps.peers.get(peer)?.root === root)
      this.#digestMatchedAt.set(peer, this.#context.now)
  }

  #mayDifferOnlyRoutinely(peer: NodeId, withinMs: Millis): boolean {
    const at = this.#digestMatchedAt.get(peer)
    return at !== undefined && at <= this.#routineChangeAt && this.#context.now - at < withinMs
  }

  #sendReplies(peer: NodeId, answers: readonly SyncMessage[]): void {
    for (const answer of answers) this.#context.send(peer, answer)
  }

  #handleDelta(peer: NodeId, { carried, want, last, isSponsored }: DeltaMessage): void {
    const { records, receiver, joiner, overlay } = this.#deps
    if (isSponsored) overlay.handleSponsorMessage(peer)
    let isNews = false
    for (const item of carried) {
      const received = receiver.receive(item, { peer, channel: 'anti-entropy' })
      isNews = received.hasChangedState || isNews
      if (received.isUrgent && !receiver.exceedsRateLimit()) {
        this.#context.emit({ type: 'publish', entry: item.entry })
      }
    }
    if (want.length > 0) {
      this.#sendReplies(peer, buildReplyToEntryRequest(records, { want, last }, this.#context.now))
    }
    if (isNews && !this.#isOverloaded) this.scheduleEarlyRound()
    if (!last) return
    joiner.completeInitialSync('peer')
    // Compare digests again only if the received entries changed our records. Otherwise two nodes that cannot agree
    // would compare forever.
    if (isNews && want.length === 0 && !this.#isOverloaded)
      this.#context.send(peer, buildDigestMessage(records))
  }

  #handleClock(peer: NodeId, wallMs: number): void {
    const { now, wallMs: own } = this.#context
    if (this.#clocks.recordOffset(peer, wallMs - own, now)) this.#sendClock(peer)
    this.reportClockSkew()
  }

  #sendClock(peer: NodeId): void {
    const wallMs = Math.max(0, Math.round(this.#context.wallMs))
    this.#context.send(peer, { type: 'clock', wallMs })
  }

  /**
   * Reports a wrong clock, or clears the report if `aheadMs` is 0. An existing report is not updated, because the
   * measured offset varies with each connection.
   */
  #updateClockSkewReport(
    key: string,
    aheadMs: Millis,
    whose: { readonly node: NodeId | undefined; readonly name: string },
  ): void {
    if (aheadMs !== 0 && this.#reportedClockSkews.has(key)) return
    if (aheadMs === 0) this.#reportedClockSkews.delete(key)
    else this.#reportedClockSkews.add(key)
    this.#context.reportProblems(key, aheadMs !== 0 && { code: 'clock-skew', ...whose, aheadMs })
  }
}
