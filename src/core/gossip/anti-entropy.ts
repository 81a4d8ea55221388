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

import type { AdmissionControl } from '../admission/admission.ts'
import type { KeyRotation } from '../admission/key-rotation.ts'
import type { SubnetClaimant } from '../claims/claimant.ts'
import type { ConnectedPeers } from '../records/peers.ts'
import type { NodeId } from '../records/record.ts'
import type { RecordMap } from '../records/record-map.ts'
import type { AgentContext } from '../step/context.ts'
import { unreachable } from '../step/invariant.ts'
import { HostOverloadTracker } from '../step/overload.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import type { DeltaMessage, HealthMessage, ListSyncMessage, SyncMessage } from '../sync-message.ts'
import {
  answerBucketDigests,
  answerDigestProbe,
  answerRequestForEntries,
  answerVersionSummary,
  buildDigestProbeMessage,
} from './anti-entropy-messages.ts'
import { PeerClockOffsets } from './clocks.ts'
import type { ClusterJoiner } from './joining.ts'
import type { PeerOverlay } from './overlay.ts'
import type { GossipEntryReceiver } from './receiver.ts'
import type { SponsorOfJoiningNodes } from './sponsor.ts'

/**
 * How long a peer's digest may differ from ours before records are compared. Brief differences are normal while gossip
 * is in flight.
 */
const agreementMs = 1_000
const spreadMs = 200
/**
 * How long to tolerate a peer's digest differing from ours, if only container lists have changed. The lists are part
 * of the node records, so digests differ constantly while containers start and stop. Both periods start when the
 * digests last matched:
 * - `askMs`: how long this node may put off comparing records with the peer.
 * - `agreesMs`: how long the peer still counts as in sync.
 */
const listChurnTolerance = { askMs: 20_000, agreesMs: 60_000 }

export interface AntiEntropyDeps {
  readonly records: RecordMap
  readonly peers: ConnectedPeers
  readonly admission: AdmissionControl
  readonly rotation: KeyRotation
  readonly receiver: GossipEntryReceiver
  readonly joining: ClusterJoiner
  readonly claimant: SubnetClaimant
  readonly sponsor: SponsorOfJoiningNodes
  readonly overlay: PeerOverlay
}

export class AntiEntropy {
  readonly #context: AgentContext
  readonly #deps: AntiEntropyDeps
  readonly #agreementTimer: Timer
  readonly #antiEntropyTimer: Timer
  readonly #clocks = new PeerClockOffsets()
  /** The digest of this node's records that was last sent to peers. */
  #sentRoot = ''
  /** The current delay before comparing again with peers whose digests still differ. It grows with each attempt. */
  #agreementMs = agreementMs
  /**
   * When each peer's digest last matched ours. The map is cleared whenever a node record changes. Changes that affect
   * only a record's container lists do not count.
   */
  readonly #agreedAt = new Map<NodeId, Millis>()
  #listsChangedAt: Millis = Number.NEGATIVE_INFINITY
  /**
   * True if any node's record has changed since we last sent our digest. Changes to container lists alone do not
   * count.
   */
  #hasNews = false
  readonly #overload = new HostOverloadTracker()
  readonly #skewed = new Set<string>()

  constructor(context: AgentContext, deps: AntiEntropyDeps) {
    this.#context = context
    this.#deps = deps
    this.#agreementTimer = context.timer('agreement', () => this.#seekAgreement())
    this.#antiEntropyTimer = context.timer('anti-entropy', () => this.#compare())
  }

  start(): void {
    this.#antiEntropyTimer.dueIn(this.#context.config.timing.antiEntropyMs)
  }

  /** Schedules an early anti-entropy round, to propagate changes that gossip does not carry. */
  spreadSoon(): void {
    this.#antiEntropyTimer.dueIn(spreadMs * (0.5 + this.#context.rng()))
  }

  connected(peer: NodeId): void {
    const { records, admission } = this.#deps
    const isFirst = this.#context.config.self < peer
    this.#sendClock(peer)
    this.#agreementMs = agreementMs
    this.#agreementTimer.dueIn(agreementMs)
    if (isFirst) admission.compare(peer)
    // Start comparing record digests with the peer. Only one side needs to start, so the node with the lower id does.
    // A joining node starts regardless of its id, because it needs the reply to finish its initial sync.
    if (isFirst || !this.#context.isInSync)
      this.#context.send(peer, buildDigestProbeMessage(records))
  }

  disconnected(peer: NodeId): void {
    this.#agreedAt.delete(peer)
    this.#clocks.disconnected(peer)
    this.#reportClock(`clock/${peer}`, 0, { node: peer, name: '' })
    this.reportClocks()
  }

  #compare(): void {
    const { records, peers, admission } = this.#deps
    const { config, rng } = this.#context
    const ids = peers.ids()
    const peer = ids[Math.floor(rng() * ids.length)]
    if (peer) {
      admission.compare(peer)
      if (this.#clocks.seemsBehind(peer)) this.#sendClock(peer)
      this.#context.send(peer, buildDigestProbeMessage(records))
    }
    // Add jitter, so that nodes that started together do not all run anti-entropy at the same moment.
    this.#antiEntropyTimer.dueIn(config.timing.antiEntropyMs * (0.75 + rng() / 2))
  }

  probeDiffering(): void {
    const { records, peers } = this.#deps
    for (const peer of peers.differing(records.root))
      this.#context.send(peer, buildDigestProbeMessage(records))
  }

  /** Returns whether the peer has the same records as this node, or undefined before the first comparison. */
  agrees(peer: NodeId): boolean | undefined {
    const { records, peers, rotation } = this.#deps
    const root = peers.get(peer)?.root
    if (root === undefined) return undefined
    // During a key rotation, a peer with a different cluster key is expected to have different records, so count it as
    // agreeing. The rotation is reported separately, and periodic anti-entropy repairs any other difference.
    if (rotation.hasOtherKey(peer)) return true
    return root === records.root || this.#differsByLists(peer, listChurnTolerance.agreesMs)
  }

  changed(what: 'lists' | 'more'): void {
    if (what === 'lists') this.#listsChangedAt = this.#context.now
    else this.#hasNews = true
    this.#context.wake('digest')
  }

  /** If this node's digest has changed, passes it to the transport and schedules a new comparison with the peers. */
  flush(): void {
    const { records, peers } = this.#deps
    const { root } = records
    const { now, rng } = this.#context
    const before = this.#sentRoot
    const hasNews = this.#hasNews
    this.#hasNews = false
    if (root === before) return
    if (hasNews) this.#agreedAt.clear()
    else for (const peer of peers.ids()) this.#noteAgreement(peer, before)
    this.#sentRoot = root
    this.#agreementMs = agreementMs
    this.#context.emit({ type: 'digest', root })
    if (peers.size === 0) return
    const at = now + agreementMs * (0.75 + rng() / 2)
    // Restart the timer for comparing records with peers. If only container lists have changed, do not push the timer
    // back: those lists may change constantly, and the comparison would never run.
    if (hasNews) this.#agreementTimer.dueAt(at)
    else this.#agreementTimer.dueBy(at)
  }

  starved(): void {
    this.#overload.noticed(this.#context.now)
  }

  handleDigest(peer: NodeId, root: string): void {
    this.#handleRoot(peer, root)
    if (root === this.#deps.records.root || this.#agreementTimer.isSet) return
    this.#agreementTimer.dueIn(agreementMs)
  }

  /**
   * Compares records with every peer whose records may differ from ours, and repeats until all agree. This tells the
   * node within seconds whether it is in sync, in a cluster of any size. Both sides learn the result of a comparison,
   * so only the node with the lower id starts one.
   */
  #seekAgreement(): void {
    const { records, peers, rotation } = this.#deps
    const { self, timing } = this.#context.config
    const { now } = this.#context
    // Postpone comparing digests with peers while this node is overloaded. The digests differ because this node is
    // behind on gossip, and comparing them would only add to its load.
    if (this.#isOverloaded) return this.#agreementTimer.dueAt(this.#overload.until)
    const open = peers
      .differing(records.root)
      .filter((peer) => !rotation.hasOtherKey(peer) || this.agrees(peer) === undefined)
    const areListsChanging = now - this.#listsChangedAt < agreementMs / 2
    for (const peer of open) {
      if (areListsChanging && this.#differsByLists(peer, listChurnTolerance.askMs)) continue
      if (self < peer || peers.waited(peer))
        this.#context.send(peer, buildDigestProbeMessage(records))
    }
    if (open.length === 0) return
    // Back off, so that two nodes that cannot agree do not keep querying each other at a high rate.
    this.#agreementTimer.dueIn(this.#agreementMs)
    this.#agreementMs = Math.min(this.#agreementMs + 500, timing.antiEntropyMs)
  }

  handle(
    peer: NodeId,
    message: Exclude<SyncMessage, { type: 'path' | 'nat' } | HealthMessage | ListSyncMessage>,
  ): void {
    const { records, admission, joining, claimant, overlay } = this.#deps
    if ('root' in message) this.#handleRoot(peer, message.root)
    switch (message.type) {
      case 'probe': {
        const answer = answerDigestProbe(records, message.root)
        this.#context.send(peer, answer)
        if (answer.type === 'match') joining.enter('peer')
        return
      }
      case 'match':
        // The peer's digest equals the one that we sent, so we have all of the peer's records. That completes our
        // initial synchronization.
        return joining.enter('peer')
      case 'welcome':
        if (this.#context.isInSync) return
        overlay.sponsored(peer)
        return claimant.offered(message.subnets)
      case 'agreed':
        return message.root === records.root ? claimant.agreed() : undefined
      case 'buckets':
        return this.#answer(peer, answerBucketDigests(records, message.buckets))
      case 'summary':
        // Answer the peer, but do not mark our initial synchronization as complete. The peer started this exchange, so
        // we cannot tell when all of its entries have arrived.
        return this.#answer(peer, answerVersionSummary(records, message, this.#context.now))
      case 'clock':
        return this.#handleClock(peer, message.wallMs)
      case 'trust':
        return admission.handleDigest(peer, message)
      case 'papers':
        return admission.learn(message.credentials, peer)
      case 'delta':
        return this.#handleDelta(peer, message)
      default:
        return unreachable(message)
    }
  }

  /** Reports clock skew on this node and on its peers. Skips peers whose names are not known yet. */
  reportClocks(): void {
    const { records, peers, claimant } = this.#deps
    const own = this.#clocks.ownAheadMs
    claimant.clockAheadMs = own
    this.#reportClock('clock-self', own, { node: undefined, name: this.#context.config.name })
    for (const node of peers.ids()) {
      const name = records.record(node)?.name
      if (name === undefined) continue
      this.#reportClock(`clock/${node}`, this.#clocks.aheadMs(node), { node, name })
    }
  }

  get #isOverloaded(): boolean {
    return this.#context.now < this.#overload.until
  }

  #handleRoot(peer: NodeId, root: string): void {
    this.#deps.peers.handleDigest(peer, root)
    this.#deps.sponsor.answered(peer)
    this.#noteAgreement(peer, this.#deps.records.root)
  }

  #noteAgreement(peer: NodeId, root: string): void {
    if (this.#deps.peers.get(peer)?.root === root) this.#agreedAt.set(peer, this.#context.now)
  }

  #differsByLists(peer: NodeId, withinMs: Millis): boolean {
    const at = this.#agreedAt.get(peer)
    return at !== undefined && at <= this.#listsChangedAt && this.#context.now - at < withinMs
  }

  #answer(peer: NodeId, answers: readonly SyncMessage[]): void {
    for (const answer of answers) this.#context.send(peer, answer)
  }

  #handleDelta(peer: NodeId, { carried, want, last, isSponsored }: DeltaMessage): void {
    const { records, receiver, joining, overlay } = this.#deps
    if (isSponsored) overlay.sponsored(peer)
    let isNews = false
    for (const item of carried) {
      const received = receiver.receive(item, peer)
      isNews = received.isNews || isNews
      if (received.isUrgent && !receiver.isBurst()) {
        this.#context.emit({ type: 'publish', entry: item.entry })
      }
    }
    if (want.length > 0) {
      this.#answer(peer, answerRequestForEntries(records, { want, last }, this.#context.now))
    }
    if (isNews && !this.#isOverloaded) this.spreadSoon()
    if (!last) return
    joining.enter('peer')
    // Compare digests again only if the received entries changed our records. Otherwise two nodes that cannot agree
    // would compare forever.
    if (isNews && want.length === 0 && !this.#isOverloaded)
      this.#context.send(peer, buildDigestProbeMessage(records))
  }

  #handleClock(peer: NodeId, wallMs: number): void {
    const { now, wallMs: own } = this.#context
    if (this.#clocks.read(peer, wallMs - own, now)) this.#sendClock(peer)
    this.reportClocks()
  }

  #sendClock(peer: NodeId): void {
    const wallMs = Math.max(0, Math.round(this.#context.wallMs))
    this.#context.send(peer, { type: 'clock', wallMs })
  }

  /**
   * Reports a wrong clock, or clears the report if `aheadMs` is 0. An existing report is not updated, because the
   * measured offset varies with each connection.
   */
  #reportClock(
    key: string,
    aheadMs: Millis,
    whose: { readonly node: NodeId | undefined; readonly name: string },
  ): void {
    if (aheadMs !== 0 && this.#skewed.has(key)) return
    if (aheadMs === 0) this.#skewed.delete(key)
    else this.#skewed.add(key)
    this.#context.report(key, aheadMs !== 0 && { code: 'clock-skew', ...whose, aheadMs })
  }
}
