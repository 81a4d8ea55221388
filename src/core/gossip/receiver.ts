/**
 * Handles the entries (node records and tombstones) that peers send. Admits or refuses each, merges it, and forwards it
 * if other nodes need it.
 */

import type { AdmissionControl } from '../admission/admission.ts'
import type { DistrustReason } from '../admission/credential.ts'
import type { KeyRotation } from '../admission/key-rotation.ts'
import type { MembershipReporter } from '../claims/membership-reporter.ts'
import type { GossipVerdict } from '../effect.ts'
import type { AgentEvent } from '../event.ts'
import { isSubnetOfPool } from '../ip/pool.ts'
import type { ContainerListReplicator } from '../lists/lists.ts'
import { rateLimitCostOf } from '../lists/pacing.ts'
import type { EvictionTracker } from '../liveness/evictions.ts'
import { isNodeDown } from '../liveness/failure-reports.ts'
import type { LivenessTracker } from '../liveness/liveness.ts'
import { type ConnectedPeers, fullMeshNodeLimit } from '../records/peers.ts'
import {
  compareVersions,
  haveOnlyContainerListsChanged,
  type NodeId,
  type NodeRecord,
  recordUnlessTombstone,
  type SignedEntry,
} from '../records/record.ts'
import { type RecordChange, type RecordMap, supersedes } from '../records/record-map.ts'
import { TokenBucket } from '../step/bucket.ts'
import type { AgentContext } from '../step/context.ts'
import type { Timer } from '../step/timer.ts'
import type { SignedEntryWithTtl } from '../sync-message.ts'
import type { DuplicateIdentityGuard } from './identity.ts'
import type { LeaveAnnouncer } from './leave-announcer.ts'
import type { SponsorOfJoiningNodes } from './sponsor.ts'

/**
 * Rate limits on forwarding node records by gossip. `lists` applies if only a record's container lists changed, and
 * `news` otherwise. The limits are separate so that container churn cannot delay route changes.
 */
const rates = { news: { burst: 16, perMinute: 16 * 60 }, lists: { burst: 64, perMinute: 64 * 60 } }
/** Limit on the untrusted nodes that are reported, so that an attacker cannot flood the problem list. */
const distrustedMax = 64
/**
 * How long the warning about an untrusted node lasts. While the node is still present, each anti-entropy round renews
 * the warning.
 */
const distrustedMs = 600_000

export interface GossipEntryReceiverDeps {
  readonly records: RecordMap
  readonly peers: ConnectedPeers
  readonly lists: Pick<ContainerListReplicator, 'isFlooding'>
  readonly admission: AdmissionControl
  readonly rotation: KeyRotation
  readonly endings: EvictionTracker
  readonly liveness: LivenessTracker
  readonly members: MembershipReporter
  readonly identity: DuplicateIdentityGuard
  readonly sponsor: SponsorOfJoiningNodes
  readonly farewell: LeaveAnnouncer
  spreadSoon(): void
}

/** The result of receiving a node's record or tombstone. `isNews` is true if it changed our state. */
interface Reception {
  readonly verdict: GossipVerdict
  readonly isNews: boolean
  /**
   * True if the received record or tombstone must be forwarded to other peers immediately, even if it arrived through
   * anti-entropy sync rather than gossip.
   */
  readonly isUrgent?: boolean
}

export class GossipEntryReceiver {
  readonly #context: AgentContext
  readonly #deps: GossipEntryReceiverDeps
  readonly #credits = { news: new TokenBucket(rates.news), lists: new TokenBucket(rates.lists) }
  /**
   * The hash of the last eviction that we sent to each peer. When another node tries to evict a connected peer, we
   * pass the eviction on to that peer so that it can object.
   */
  readonly #evictionsSent = new Map<NodeId, string>()
  /** For each node whose record we refused, a timer that clears the `record-refused` problem shown to the operator. */
  readonly #distrusted = new Map<NodeId, Timer>()
  /** Set when an entry is ignored because the limit on known nodes is reached. Cleared once there is room again. */
  #isFull = false

  constructor(context: AgentContext, deps: GossipEntryReceiverDeps) {
    this.#context = context
    this.#deps = deps
  }

  /** Handles an entry that came by gossip. Gossipsub forwards it only if the verdict is `accept`. */
  gossip({ id, entry, from }: Extract<AgentEvent, { type: 'gossip-received' }>): void {
    const isForwarded = this.#needsForwarding(entry, from)
    const isOfLists = haveOnlyContainerListsChanged({
      before: this.#deps.records.get(entry.body.origin),
      after: entry,
    })
    const { tombstoneMs } = this.#context.config.timing
    const { verdict } = this.receive({ entry, remainMs: tombstoneMs }, from)
    const isBurst = () => (isOfLists ? this.#isBurstOfLists(entry) : this.isBurst())
    const isPassedOn = verdict === 'accept' && isForwarded && !isBurst()
    const finalVerdict = verdict === 'accept' && !isPassedOn ? 'ignore' : verdict
    this.#context.emitLast({ type: 'verdict', id, verdict: finalVerdict })
  }

  /** Handles a record or tombstone received from the peer `from`, which is not necessarily its author. */
  receive({ entry, remainMs }: SignedEntryWithTtl, from: NodeId): Reception {
    const { records, peers, admission, rotation, endings, liveness, members } = this.#deps
    const { body } = entry
    const node = body.origin
    if (node === this.#context.config.self) return this.#receiveOwn(entry)
    // Drop an entry if a key rotation has locked out its author. Return `ignore`, because `reject` would penalize the
    // peer that forwarded the entry. That peer may simply not have the new cluster key yet.
    if (rotation.refuses(body, remainMs)) return { verdict: 'ignore', isNews: false }
    const admitted = validateReceivedEntry(entry, {
      cluster: this.#context.config.cluster,
      known: records.get(node),
      hasRoom: (kind) => records.hasRoom(kind),
      isAlive: (each) => peers.isResponsive(each),
    })
    if (!admitted.admitted) {
      this.#reportRefused(entry, admitted.why, from)
      return { verdict: admitted.verdict, isNews: false }
    }
    const distrust = this.#context.isSigned && admission.refuses(body, remainMs)
    if (distrust) {
      if (distrust === 'token-used') admission.reportTokenUsed(node, body.certificate)
      const known = records.get(node)
      if (!known || supersedes(entry, known)) this.#reportDistrusted(entry, distrust, from)
      // Use `ignore`, because `reject` would penalize the peer that forwarded the entry. That peer may not know yet
      // that the entry's author is untrusted.
      return { verdict: 'ignore', isNews: false }
    }
    const isRecord = body.kind === 'record'
    if (!isRecord && endings.mustWait(entry)) {
      const isUrgent = endings.wait({ entry, remainMs }, from)
      return { verdict: isUrgent ? 'accept' : 'ignore', isNews: false, isUrgent }
    }
    const wasMissed = isNodeDown(liveness.of(node))
    const known = records.record(node)
    const merged = records.merge(
      { entry, remainMs: isRecord ? Number.POSITIVE_INFINITY : remainMs },
      this.#context.now,
    )
    if (isRecord && merged.isTwin && known) members.handleDuplicate(body, known)
    if (isRecord && merged.isNews && this.#context.isSigned) admission.tokenUsed(body)
    const isNews = merged.isNews || merged.isFencing
    // Forward the entry urgently if it shows that a failed node is back. That node has few connections yet, so gossip
    // alone may not spread the news.
    const isUrgent = merged.isNews && wasMissed && !isNodeDown(liveness.of(node))
    return { verdict: isNews ? 'accept' : 'ignore', isNews, isUrgent }
  }

  /**
   * Charges `cost` against the gossip rate limit, and returns true if the limit is exceeded. In that case, schedules
   * anti-entropy to spread the update instead. Anti-entropy is slower than gossip, but sends no duplicates.
   */
  isBurst(kind: keyof typeof rates = 'news', cost = 1): boolean {
    if (this.#deps.records.size <= fullMeshNodeLimit) return false
    const isSpent = !this.#credits[kind].use(cost, this.#context.now)
    if (isSpent) this.#deps.spreadSoon()
    return isSpent
  }

  changed({ node, after }: RecordChange): void {
    const { records } = this.#deps
    this.#isFull &&= !(records.hasRoom('record') && records.hasRoom('tombstone'))
    if (!this.#isFull) this.#context.report('full')
    if (recordUnlessTombstone(after) && this.#distrusted.has(node)) this.#endDistrust(node)
    this.#context.report(`evicted/${node}`)
  }

  disconnected(peer: NodeId): void {
    this.#evictionsSent.delete(peer)
    this.#context.report(`rejected/${peer}`)
    this.#context.report(`evicted/${peer}`)
  }

  /**
   * Rate-limits the gossip of records in which only the container lists changed. Returns true, meaning "do not
   * forward", in two cases:
   * - The rate limit that all nodes' records share is exceeded.
   * - The record's author publishes too often. This keeps one node from using up the shared limit.
   */
  #isBurstOfLists({ body, envelope }: SignedEntry): boolean {
    if (!this.#deps.lists.isFlooding(body.origin))
      return this.isBurst('lists', rateLimitCostOf(envelope))
    this.#deps.spreadSoon()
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
    return isNewRun && !sponsor.sponsors(from)
  }

  /**
   * Handles an entry about this node: an eviction, its own tombstone, or a record from an earlier run or from a clone.
   */
  #receiveOwn(entry: SignedEntry): Reception {
    const { records, admission, identity, farewell } = this.#deps
    const { config, now, phase } = this.#context
    const { body } = entry
    if (body.cluster !== config.cluster) return { verdict: 'reject', isNews: false }
    farewell.handle(entry)
    // Ignore an unauthorized eviction of this node, just as all other nodes do.
    if (body.kind === 'tombstone' && admission.refuses(body, 0)) {
      return { verdict: 'ignore', isNews: false }
    }
    const known = records.get(config.self)
    // Merge even an outdated entry. If it is an eviction, it carries counters of how many times each prefix has been
    // freed, and all nodes must agree on those counters.
    const { isFencing } = records.merge({ entry, remainMs: 0 }, now)
    const isOld = known && (known.hash === entry.hash || !supersedes(entry, known))
    if (!isOld && phase !== 'left') identity.handle(body)
    return { verdict: 'ignore', isNews: isFencing }
  }

  #reportRefused(entry: SignedEntry, why: EntryRejectionReason, from: NodeId): void {
    const { body, hash } = entry
    const via = this.#deps.peers.addressOf(from)
    if (why === 'no-room') {
      if (this.#isFull) return
      this.#isFull = true
      const { nodes: most } = this.#context.config.limits
      const problem = { code: 'nodes-full', most, node: body.origin, from, via } as const
      return this.#context.report('full', problem)
    }
    if (why !== 'evicts-the-living' || body.kind !== 'tombstone') {
      return this.#context.report(`rejected/${from}`, { code: 'entry-rejected', from, why })
    }
    const { origin: node, author } = body
    const { records } = this.#deps
    this.#context.report(`evicted/${node}`, {
      code: 'eviction-refused',
      node,
      name: records.nameOf(node),
      author,
      authorName: records.nameOf(author),
      via,
    })
    if (this.#evictionsSent.get(node) === hash) return
    // Another node has evicted `node`, but `node` is alive and connected to us. Send it the eviction, so that it
    // announces that it is alive. Otherwise nodes without a connection to it would believe that it is gone.
    this.#evictionsSent.set(node, hash)
    const carried = [{ entry, remainMs: 0 }]
    this.#context.send(node, { type: 'delta', carried, want: [], last: false })
  }

  #reportDistrusted({ body }: SignedEntry, why: DistrustReason, from: NodeId): void {
    const node = body.kind === 'record' ? body.origin : body.author
    if (this.#distrusted.size >= distrustedMax && !this.#distrusted.has(node)) return
    const timer =
      this.#distrusted.get(node) ?? this.#context.timer('distrust', () => this.#endDistrust(node))
    this.#distrusted.set(node, timer)
    timer.dueAt(this.#context.now + distrustedMs)
    const key = `distrusted/${node}`
    const name = body.kind === 'record' ? body.name : ''
    const via = this.#deps.peers.addressOf(from)
    this.#context.report(key, { code: 'record-refused', node, name, why, from, via })
  }

  #endDistrust(node: NodeId): void {
    this.#distrusted.get(node)?.dueAt(Number.POSITIVE_INFINITY)
    this.#distrusted.delete(node)
    this.#context.report(`distrusted/${node}`)
  }
}

export interface EntryValidationContext {
  readonly cluster: string
  readonly known: SignedEntry | undefined
  /** True if this node has room to store a record or tombstone (`kind`) of a node that it does not know yet. */
  hasRoom(kind: SignedEntry['body']['kind']): boolean
  /** True if this node has a responsive connection to `node`. */
  readonly isAlive: (node: NodeId) => boolean
}

export type EntryValidationResult =
  | { readonly admitted: true }
  | {
      readonly admitted: false
      readonly verdict: GossipVerdict
      readonly why: EntryRejectionReason
    }

export type EntryRejectionReason =
  | 'foreign-cluster'
  | 'claim-outside-pool'
  | 'two-claims-of-a-pool'
  | 'evicts-the-living'
  /** The limit on known nodes is reached. */
  | 'no-room'

export function validateReceivedEntry(
  entry: SignedEntry,
  context: EntryValidationContext,
): EntryValidationResult {
  const { body } = entry
  if (body.cluster !== context.cluster) return refuse('reject', 'foreign-cluster')
  const { known } = context
  const isKnown = known?.body.kind === 'record' || known?.body.kind === body.kind
  if (!isKnown && !context.hasRoom(body.kind)) return refuse('ignore', 'no-room')
  if (body.kind === 'record') return admitRecord(body)
  const ended = admitRecord(body.ended.body)
  if (!ended.admitted) return ended
  if (body.reason === 'left') return admitted
  // Accept an eviction that is older than the node's current record. It is harmless, because the newer record keeps
  // the node in the cluster. It is also needed: an eviction carries counts of how often each prefix has been freed,
  // and all nodes must agree on those counts.
  if (known && compareVersions(body.version, known.body.version) < 0) return admitted
  // Refuse the eviction of a node that we know to be alive. Use `ignore`, because `reject` would penalize a sender
  // that may simply be unable to reach that node.
  return context.isAlive(body.origin) ? refuse('ignore', 'evicts-the-living') : admitted
}

function admitRecord(record: NodeRecord): EntryValidationResult {
  for (const { prefix } of record.claims) {
    if (!record.pools.some((pool) => isSubnetOfPool(pool, prefix))) {
      return refuse('reject', 'claim-outside-pool')
    }
  }
  const families = new Set(record.claims.map(({ prefix }) => prefix.family))
  return families.size === record.claims.length
    ? admitted
    : refuse('reject', 'two-claims-of-a-pool')
}

const admitted: EntryValidationResult = { admitted: true }
const refuse = (verdict: GossipVerdict, why: EntryRejectionReason): EntryValidationResult => ({
  admitted: false,
  verdict,
  why,
})
