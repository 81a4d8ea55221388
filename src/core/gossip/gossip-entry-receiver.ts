/**
 * Handles the entries (node records and tombstones) that peers send. Admits or refuses each, merges it, and forwards it
 * if other nodes need it.
 */

import type { AdmissionControl } from '../admission/admission-control.ts'
import type { DistrustReason } from '../admission/credential.ts'
import type { KeyRotation } from '../admission/key-rotation.ts'
import type { MembershipReporter } from '../claims/membership-reporter.ts'
import type { ContainerListReplicator } from '../lists/container-list-replicator.ts'
import { rateLimitCostOf } from '../lists/publish-rate-limiter.ts'
import type { EvictionTracker } from '../liveness/eviction-tracker.ts'
import { isAgentOrHostDown } from '../liveness/failure-report-store.ts'
import type { LivenessTracker } from '../liveness/liveness-tracker.ts'
import { type ConnectedPeers, fullMeshNodeLimit } from '../records/connected-peers.ts'
import {
  haveOnlyContainerListsChanged,
  type NodeId,
  recordUnlessTombstone,
  type SignedEntry,
} from '../records/record.ts'
import {
  type EntrySender,
  type RecordChange,
  type RecordMap,
  supersedes,
} from '../records/record-map.ts'
import type { SettingsRollout } from '../records/settings-rollout.ts'
import type { AgentContext } from '../step/agent-context.ts'
import type { Timer } from '../step/timer.ts'
import { TokenBucket } from '../step/token-bucket.ts'
import type { GossipVerdict } from '../vocabulary/effect.ts'
import type { AgentEvent } from '../vocabulary/event.ts'
import type { SignedEntryWithTtl } from '../vocabulary/sync-message.ts'
import type { DuplicateIdentityGuard } from './duplicate-identity-guard.ts'
import { type EntryRejectionReason, validateReceivedEntry } from './entry-validation.ts'
import type { JoinSponsor } from './join-sponsor.ts'
import type { LeaveAnnouncer } from './leave-announcer.ts'

/**
 * Rate limits on forwarding gossip. `lists` limits updates about containers, and `news` limits all other updates. They
 * are separate so that container churn cannot delay route changes.
 */
const forwardingRateLimits = {
  news: { burst: 16, perMinute: 16 * 60 },
  lists: { burst: 64, perMinute: 64 * 60 },
}
/** Limit on the untrusted nodes that are reported, so that an attacker cannot flood the problem list. */
const distrustWarningsMax = 64
/**
 * How long the warning about an untrusted node lasts. While the node is still present, each anti-entropy round renews
 * the warning.
 */
const distrustWarningTtlMs = 600_000

export interface GossipEntryReceiverDeps {
  readonly records: RecordMap
  readonly peers: ConnectedPeers
  readonly lists: Pick<ContainerListReplicator, 'isFlooding'>
  readonly admission: AdmissionControl
  readonly rotation: KeyRotation
  readonly staged: Pick<SettingsRollout, 'handleLaterOwnRecord'>
  readonly evictions: EvictionTracker
  readonly liveness: LivenessTracker
  readonly members: MembershipReporter
  readonly identity: DuplicateIdentityGuard
  readonly sponsor: JoinSponsor
  readonly leaveAnnouncer: LeaveAnnouncer
  scheduleEarlyRound(): void
}

/** The result of receiving a node's record or tombstone. `hasChangedState` is true if it changed our state. */
interface ReceiveResult {
  readonly verdict: GossipVerdict
  readonly hasChangedState: boolean
  /**
   * True if the received record or tombstone must be forwarded to other peers immediately, even if it arrived through
   * anti-entropy sync rather than gossip.
   */
  readonly isUrgent?: boolean
}

export class GossipEntryReceiver {
  readonly #context: AgentContext
  readonly #deps: GossipEntryReceiverDeps
  readonly #rateLimiters = {
    news: new TokenBucket(forwardingRateLimits.news),
    lists: new TokenBucket(forwardingRateLimits.lists),
  }
  /**
   * The hash of the last eviction notice that we passed on to each peer. We tell a connected peer when it is being
   * evicted, so that it can object.
   */
  readonly #evictionsSent = new Map<NodeId, string>()
  /** For each node whose record we refused, a timer that clears the `record-refused` problem shown to the operator. */
  readonly #distrustWarningTimers = new Map<NodeId, Timer>()
  /** Set when an entry is ignored because the limit on known nodes is reached. Cleared once there is room again. */
  #isAtNodeLimit = false

  constructor(context: AgentContext, deps: GossipEntryReceiverDeps) {
    this.#context = context
    this.#deps = deps
  }

  /** Handles an entry that came by gossip. Gossipsub forwards it only if the verdict is `accept`. */
  handleGossip({ id, entry, from }: Extract<AgentEvent, { type: 'gossip-received' }>): void {
    const isForwarded = this.#needsForwarding(entry, from)
    const isListsOnlyChange = haveOnlyContainerListsChanged({
      before: this.#deps.records.get(entry.body.origin),
      after: entry,
    })
    const { tombstoneMs } = this.#context.config.timing
    const sender: EntrySender = { peer: from, channel: 'gossip' }
    const { verdict } = this.receive({ entry, remainMs: tombstoneMs }, sender)
    const isBurst = () =>
      isListsOnlyChange ? this.#exceedsListsRateLimit(entry) : this.exceedsRateLimit()
    const isPassedOn = verdict === 'accept' && isForwarded && !isBurst()
    const finalVerdict = verdict === 'accept' && !isPassedOn ? 'ignore' : verdict
    this.#context.emitLast({ type: 'verdict', id, verdict: finalVerdict })
  }

  /** Handles a record or tombstone that a peer has sent. */
  receive({ entry, remainMs }: SignedEntryWithTtl, sender: EntrySender): ReceiveResult {
    const { records, peers, admission, rotation, evictions, liveness, members } = this.#deps
    const { body } = entry
    const node = body.origin
    const from = sender.peer
    if (node === this.#context.config.self) return this.#receiveEntryAboutSelf(entry, sender)
    // Drop an entry if a key rotation has locked out its author. Return `ignore`, because `reject` would penalize the
    // peer that forwarded the entry. That peer may simply not have the new cluster key yet.
    if (rotation.gate.refusesReceivedEntry(body, remainMs, from))
      return { verdict: 'ignore', hasChangedState: false }
    const admitted = validateReceivedEntry(entry, {
      cluster: this.#context.config.cluster,
      known: records.get(node),
      hasRoom: (kind) => records.hasRoom(kind),
      isAlive: (each) => peers.isResponsive(each),
    })
    if (!admitted.admitted) {
      this.#reportRefused(entry, admitted.why, from)
      return { verdict: admitted.verdict, hasChangedState: false }
    }
    const distrust =
      this.#context.requiresCertificates && admission.reasonToRefuseEntry(body, remainMs)
    if (distrust) {
      if (distrust === 'token-used') admission.reportTokenReuse(node, body.certificate)
      const known = records.get(node)
      if (!known || supersedes(entry, known)) this.#reportDistrusted(entry, distrust, from)
      // Use `ignore`, because `reject` would penalize the peer that forwarded the entry. That peer may not know yet
      // that the entry's author is untrusted.
      return { verdict: 'ignore', hasChangedState: false }
    }
    const isRecord = body.kind === 'record'
    if (!isRecord && evictions.mustDelayEviction(entry)) {
      const isUrgent = evictions.delayEviction({ entry, remainMs }, sender)
      return { verdict: isUrgent ? 'accept' : 'ignore', hasChangedState: false, isUrgent }
    }
    const wasDown = isAgentOrHostDown(liveness.stateOf(node))
    const known = records.record(node)
    const merged = records.merge(
      { entry, remainMs: isRecord ? Number.POSITIVE_INFINITY : remainMs, sender },
      this.#context.now,
    )
    if (isRecord && merged.isFromClone && known) members.handleDuplicate(body, known)
    if (isRecord && merged.isNew && this.#context.requiresCertificates)
      admission.recordTokenUse(body)
    const hasChangedState = merged.isNew || merged.hasFreedPrefixes
    // Forward the entry urgently if it shows that a failed node is back. That node has few connections yet, so gossip
    // alone may not spread the news.
    const isUrgent = merged.isNew && wasDown && !isAgentOrHostDown(liveness.stateOf(node))
    return { verdict: hasChangedState ? 'accept' : 'ignore', hasChangedState, isUrgent }
  }

  /**
   * Charges `cost` against the gossip rate limit. If the limit is exceeded, returns true and schedules an early
   * anti-entropy round to spread the update. Anti-entropy is slower than gossip, but sends no duplicates.
   */
  exceedsRateLimit(kind: keyof typeof forwardingRateLimits = 'news', cost = 1): boolean {
    if (this.#deps.records.size <= fullMeshNodeLimit) return false
    const isSpent = !this.#rateLimiters[kind].tryTake(cost, this.#context.now)
    if (isSpent) this.#deps.scheduleEarlyRound()
    return isSpent
  }

  handleRecordChange({ node, after }: RecordChange): void {
    const { records } = this.#deps
    this.#isAtNodeLimit &&= !(records.hasRoom('record') && records.hasRoom('tombstone'))
    if (!this.#isAtNodeLimit) this.#context.reportProblems('full')
    if (recordUnlessTombstone(after) && this.#distrustWarningTimers.has(node))
      this.#clearDistrustWarning(node)
    this.#context.reportProblems(`evicted/${node}`)
  }

  handleDisconnect(peer: NodeId): void {
    this.#evictionsSent.delete(peer)
    this.#context.reportProblems(`rejected/${peer}`)
    this.#context.reportProblems(`evicted/${peer}`)
  }

  /**
   * True if a gossiped update about containers exceeds a rate limit, and must not be forwarded. The author's own limit
   * (`isFlooding`) is checked first, so that one node cannot use up the cluster-wide limit.
   */
  #exceedsListsRateLimit({ body, envelope }: SignedEntry): boolean {
    if (!this.#deps.lists.isFlooding(body.origin))
      return this.exceedsRateLimit('lists', rateLimitCostOf(envelope))
    this.#deps.scheduleEarlyRound()
    return true
  }

  /**
   * Decides whether to forward an entry. In a full mesh, the author sends each entry to every node itself. Forwarding
   * is then needed only if connections are missing or the author has just started.
   */
  #needsForwarding({ body }: SignedEntry, from: NodeId): boolean {
    const { records, peers, sponsor } = this.#deps
    const isFullMesh = records.size <= fullMeshNodeLimit && peers.size >= records.size - 1
    if (from !== body.origin || !isFullMesh) return true
    const isNewRun = records.record(body.origin)?.version.incarnation !== body.version.incarnation
    return isNewRun && !sponsor.isSponsoring(from)
  }

  /**
   * Handles an entry about this node: an eviction, its own tombstone, or a record from an earlier run or from a clone.
   */
  #receiveEntryAboutSelf(entry: SignedEntry, sender: EntrySender): ReceiveResult {
    const { records, admission, identity, leaveAnnouncer } = this.#deps
    const { config, now, phase } = this.#context
    const { body } = entry
    if (body.cluster !== config.cluster) return { verdict: 'reject', hasChangedState: false }
    leaveAnnouncer.checkForAck(entry)
    // Ignore an unauthorized eviction of this node, just as all other nodes do.
    if (body.kind === 'tombstone' && admission.reasonToRefuseEntry(body, 0)) {
      return { verdict: 'ignore', hasChangedState: false }
    }
    const known = records.get(config.self)
    // Merge the entry even if it is outdated. An old eviction of this node still tells us which of our prefixes the
    // cluster has released.
    const { hasFreedPrefixes } = records.merge({ entry, remainMs: 0, sender }, now)
    const isOld = known && (known.hash === entry.hash || !supersedes(entry, known))
    if (!isOld && phase !== 'left') identity.handleForeignEntry(body)
    if (!isOld && body.kind === 'record') this.#deps.staged.handleLaterOwnRecord(body)
    return { verdict: 'ignore', hasChangedState: hasFreedPrefixes }
  }

  #reportRefused(entry: SignedEntry, why: EntryRejectionReason, from: NodeId): void {
    const { body, hash } = entry
    const via = this.#deps.peers.addressOf(from)
    if (why === 'no-room') {
      if (this.#isAtNodeLimit) return
      this.#isAtNodeLimit = true
      const { nodes: most } = this.#context.config.limits
      const problem = { code: 'nodes-full', most, node: body.origin, from, via } as const
      return this.#context.reportProblems('full', problem)
    }
    if (why !== 'evicts-the-living' || body.kind !== 'tombstone') {
      return this.#context.reportProblems(`rejected/${from}`, { code: 'entry-rejected', from, why })
    }
    const { origin: node, author } = body
    const { records } = this.#deps
    this.#context.reportProblems(`evicted/${node}`, {
      code: 'eviction-refused',
      node,
      name: records.nameOf(node),
      author,
      authorName: records.nameOf(author),
      via,
    })
    if (this.#evictionsSent.get(node) === hash) return
    // `node` has been evicted, but is alive and connected to us. Send the eviction to `node`, so that it can tell the
    // rest of the cluster that it is still alive.
    this.#evictionsSent.set(node, hash)
    const carried = [{ entry, remainMs: 0 }]
    this.#context.send(node, { type: 'delta', carried, want: [], last: false })
  }

  #reportDistrusted({ body }: SignedEntry, why: DistrustReason, from: NodeId): void {
    const node = body.kind === 'record' ? body.origin : body.author
    if (
      this.#distrustWarningTimers.size >= distrustWarningsMax &&
      !this.#distrustWarningTimers.has(node)
    )
      return
    const timer =
      this.#distrustWarningTimers.get(node) ??
      this.#context.createTimer('distrust', () => this.#clearDistrustWarning(node))
    this.#distrustWarningTimers.set(node, timer)
    timer.dueAt(this.#context.now + distrustWarningTtlMs)
    const key = `distrusted/${node}`
    const name = body.kind === 'record' ? body.name : ''
    const via = this.#deps.peers.addressOf(from)
    this.#context.reportProblems(key, { code: 'record-refused', node, name, why, from, via })
  }

  #clearDistrustWarning(node: NodeId): void {
    this.#distrustWarningTimers.get(node)?.dueAt(Number.POSITIVE_INFINITY)
    this.#distrustWarningTimers.delete(node)
    this.#context.reportProblems(`distrusted/${node}`)
  }
}
