/**
 * The replicated state: each node's latest record, or a tombstone if the node has gone. Merging entries gives the same
 * result in any order (a join-semilattice).
 *
 * Each prefix also has a fencing token (its fence), which increases when the prefix's owner leaves. A claim that
 * carries an outdated token is stale.
 */

import type { Address } from '../ip/address.ts'
import type { Prefix } from '../ip/prefix.ts'
import type { Millis } from '../step/rng.ts'
import type { SignedEntryWithTtl, VersionStamp } from '../vocabulary/sync-message.ts'
import { Digest, nonCryptographicHash } from './digest.ts'
import {
  compareRecordVersions,
  isSameNatSite,
  type NodeId,
  type NodeRecord,
  type PrefixFencingToken,
  type RecordOrTombstone,
  type SignedEntry,
  type SubnetClaim,
  type Tombstone,
} from './record.ts'
import { SortedNodeIds } from './sorted-node-ids.ts'

/**
 * A prefix's fencing token, which increases each time the prefix's owner leaves. `proof` is that owner's tombstone,
 * which is kept even after it expires.
 */
interface FenceProof extends PrefixFencingToken {
  readonly proof: SignedEntry
}

/** The peer from which a record or tombstone came. That peer is not necessarily its author. */
export interface EntrySender {
  readonly peer: NodeId
  readonly channel: 'gossip' | 'anti-entropy'
}

export interface EntryToMerge extends SignedEntryWithTtl {
  readonly sender?: EntrySender | undefined
}

/**
 * Reports that a node's record or tombstone was added, replaced or removed. Every change is reported, so that state
 * derived from the records stays consistent with them.
 */
export interface RecordChange {
  readonly node: NodeId
  readonly before: SignedEntry | undefined
  /**
   * The node's record or tombstone after the change, or undefined if it was removed. Equal to `before` if the change
   * only released prefixes (listed in `fences`).
   */
  readonly after: SignedEntry | undefined
  readonly fences: readonly Prefix[]
  /** Undefined if this node made the change itself, or read the entry from its disk. */
  readonly sender: EntrySender | undefined
}

export interface MergeResult {
  /** True if the incoming record or tombstone is new: we had no entry for that node, or only an older one. */
  readonly isNew: boolean
  readonly hasFreedPrefixes: boolean
  /**
   * True if the incoming record or tombstone has the same version as our stored copy, but different content. This
   * means that two agents are using one node identity.
   */
  readonly isFromClone: boolean
}

export interface RecordMapLimits {
  /** Maximum number of node records, not counting tombstones. */
  readonly nodes: number
  /**
   * The maximum number of departed nodes to remember. The same limit applies to the prefixes that they have released.
   */
  readonly tombstones: number
  isPoolSubnet(prefix: Prefix): boolean
}

/** Says that the node described by `record` now has the host address `at`, which used to belong to another node. */
export interface AddressTakeover {
  readonly record: NodeRecord
  readonly at: Address
}

const unlimited: RecordMapLimits = {
  nodes: Number.POSITIVE_INFINITY,
  tombstones: Number.POSITIVE_INFINITY,
  isPoolSubnet: () => true,
}

export class RecordMap {
  readonly #entries = new Map<NodeId, SignedEntry>()
  readonly #members = new SortedNodeIds()
  readonly #tombstoneExpiries = new Map<NodeId, Millis>()
  readonly #fences = new Map<string, FenceProof>()
  /**
   * The records of nodes that ask others not to claim parts of a pool. They have their own index, because every search
   * for a free subnet needs them.
   */
  readonly #recordsWithExclusions = new Map<NodeId, NodeRecord>()
  readonly #digest = new Digest()
  /** For each node name, the number of nodes that use it. Tombstones are not counted. */
  readonly #nodeCountByName = new Map<string, number>()
  readonly #tombstoneLifetimeMs: number
  readonly #onChange: (change: RecordChange) => void
  readonly #limits: RecordMapLimits

  constructor(
    tombstoneLifetimeMs: number,
    limits: RecordMapLimits = unlimited,
    onChange: (change: RecordChange) => void = () => undefined,
  ) {
    this.#tombstoneLifetimeMs = tombstoneLifetimeMs
    this.#onChange = onChange
    this.#limits = limits
  }

  hasRoom(kind: RecordOrTombstone['kind']): boolean {
    const { nodes, tombstones } = this.#limits
    return kind === 'record' ? this.size < nodes : this.tombstoneCount < tombstones
  }

  /**
   * Decides whether to fetch an entry that a peer offers. `id` is a node id or a prefix. We fetch everything, except
   * the records of new nodes while our map is full.
   */
  shouldRequest(id: string): boolean {
    const isFence = id.includes('/')
    return isFence || this.#entries.has(id as NodeId) || this.hasRoom('record')
  }

  get root(): string {
    return this.#digest.root
  }

  get buckets(): readonly string[] {
    return this.#digest.buckets
  }

  get size(): number {
    return this.#members.all.length
  }

  /** The sorted ids of the current members: the nodes that have a record rather than a tombstone. */
  get members(): readonly NodeId[] {
    return this.#members.all
  }

  get tombstoneCount(): number {
    return this.#tombstoneExpiries.size
  }

  get fenceCount(): number {
    return this.#fences.size
  }

  get(origin: NodeId): SignedEntry | undefined {
    return this.#entries.get(origin)
  }

  record(origin: NodeId): NodeRecord | undefined {
    const body = this.#entries.get(origin)?.body
    return body?.kind === 'record' ? body : undefined
  }

  records(): NodeRecord[] {
    return this.#members.all.flatMap((origin) => this.record(origin) ?? [])
  }

  /** Returns the node's name or, if other nodes have the same name, its address. */
  nameOf(node: NodeId): string {
    const { name = node, nextHops = [] } = this.record(node) ?? {}
    return (this.#nodeCountByName.get(name) ?? 0) < 2 ? name : (nextHops[0]?.text ?? node)
  }

  /**
   * Finds a node that has taken over one of the addresses of `former`. Skips nodes behind a different NAT, because
   * separate sites can use the same private address.
   */
  findAddressTakeover(former: NodeRecord): AddressTakeover | undefined {
    const { origin, nextHops } = former
    for (const record of this.records()) {
      if (record.origin === origin || !isSameNatSite(former, record)) continue
      const at = record.nextHops.find(({ text }) => nextHops.some((hop) => hop.text === text))
      if (at) return { record, at }
    }
    return undefined
  }

  /**
   * Returns the records of the members that ask other nodes to avoid some addresses when choosing a subnet. Sorted by
   * node id. See `listsRangesToAvoid`.
   */
  recordsWithExclusions(): NodeRecord[] {
    return [...this.#recordsWithExclusions.values()].sort((a, b) => (a.origin < b.origin ? -1 : 1))
  }

  /**
   * Returns the prefix's fence: the number of times that this exact prefix has been freed. Each claim stores the fence
   * from when it was made. A claim with an outdated fence ranks below a claim with the current fence.
   */
  fenceOf(prefix: Prefix): number {
    return this.#fences.get(prefix.text)?.fence ?? 0
  }

  /**
   * True if `origin` has left or been evicted since it made the claim. A departure raises the prefix's `fence`
   * counter, so a claim from before the departure has a `fence` below the current value.
   */
  hasLeftSinceClaim(origin: NodeId, { prefix, fence }: SubnetClaim): boolean {
    const raised = this.#fences.get(prefix.text)
    return raised !== undefined && fence < raised.fence && raised.proof.body.origin === origin
  }

  /**
   * True if any node other than `self` is or was in the cluster. For a node that left long ago, the only trace is its
   * tombstone in `#fences`.
   */
  knowsOtherThan(self: NodeId): boolean {
    for (const node of this.#entries.keys()) if (node !== self) return true
    for (const { proof } of this.#fences.values()) if (proof.body.origin !== self) return true
    return false
  }

  /** Returns every node's record or tombstone, so that a caller can rebuild state that is derived from them. */
  entries(): Iterable<SignedEntry> {
    return this.#entries.values()
  }

  merge({ entry, remainMs, sender }: EntryToMerge, now: Millis): MergeResult {
    const node = entry.body.origin
    const before = this.#entries.get(node)
    const fences = entry.body.kind === 'tombstone' ? this.#raiseFences(entry, entry.body) : []
    const hasFreedPrefixes = fences.length > 0
    // Do not store an expired or superseded entry. A tombstone that is not stored can still free prefixes, so report
    // any freed prefixes.
    if (remainMs <= 0 || (before && !supersedes(entry, before))) {
      if (hasFreedPrefixes) this.#onChange({ node, before, after: before, fences, sender })
      return { isNew: false, hasFreedPrefixes, isFromClone: areFromClones(before, entry) }
    }
    const isFromClone = areFromClones(before, entry)
    this.#replace(node, before, entry)
    if (entry.body.kind === 'tombstone') {
      this.#tombstoneExpiries.set(node, now + Math.min(remainMs, this.#tombstoneLifetimeMs))
    }
    this.#onChange({ node, before, after: entry, fences, sender })
    if (this.tombstoneCount > this.#limits.tombstones) this.#removeOldestTombstone()
    return { isNew: true, hasFreedPrefixes, isFromClone }
  }

  /** Removes and returns a node's record or tombstone. The fencing tokens of the node's prefixes are kept. */
  forget(node: NodeId): SignedEntry | undefined {
    const before = this.#entries.get(node)
    if (!before) return undefined
    this.#replace(node, before, undefined)
    this.#onChange({ node, before, after: undefined, fences: [], sender: undefined })
    return before
  }

  /** Removes expired tombstones, but keeps the fencing tokens of the departed nodes' prefixes. */
  removeExpiredTombstones(now: Millis): void {
    for (const [node, at] of this.#tombstoneExpiries) if (at <= now) this.forget(node)
  }

  nextExpiry(): Millis {
    let next = Number.POSITIVE_INFINITY
    for (const at of this.#tombstoneExpiries.values()) next = Math.min(next, at)
    return next
  }

  versionStampsIn(bucket: number): VersionStamp[] {
    return [...this.#digest.ids(bucket)].flatMap((id) => this.versionStampOf(id) ?? [])
  }

  versionStampOf(id: string): VersionStamp | undefined {
    const fence = this.#fences.get(id)
    if (fence) return { id, version: [fence.fence, 0], hash: '' }
    const entry = this.#entries.get(id as NodeId)
    return entry && stampOf(entry)
  }

  /**
   * Returns an entry with its remaining lifetime, ready to send to a peer. If `id` is a node id, the entry is the
   * node's own. If `id` is a prefix, the entry is the tombstone of the prefix's last owner.
   */
  entryWithTtl(id: string, now: Millis): SignedEntryWithTtl | undefined {
    const fence = this.#fences.get(id)
    if (fence) return { entry: fence.proof, remainMs: this.#remainingLifetimeMs(fence.proof, now) }
    const entry = this.#entries.get(id as NodeId)
    return entry && { entry, remainMs: this.#remainingLifetimeMs(entry, now) }
  }

  allEntriesWithTtl(now: Millis): SignedEntryWithTtl[] {
    const carried = [...this.#entries.values()].map((entry) => ({
      entry,
      remainMs: this.#remainingLifetimeMs(entry, now),
    }))
    const held = new Set(carried.map(({ entry }) => entry.hash))
    for (const { proof } of this.#fences.values()) {
      if (held.has(proof.hash)) continue
      held.add(proof.hash)
      carried.push({ entry: proof, remainMs: 0 })
    }
    return carried
  }

  /** Removes the tombstone that expires first. */
  #removeOldestTombstone(): void {
    let oldest: NodeId | undefined
    let endsAt = Number.POSITIVE_INFINITY
    for (const [origin, at] of this.#tombstoneExpiries) {
      if (at >= endsAt) continue
      oldest = origin
      endsAt = at
    }
    if (oldest) this.forget(oldest)
  }

  #replace(node: NodeId, before: SignedEntry | undefined, after: SignedEntry | undefined): void {
    if (before) this.#digest.toggle(node, before.hash)
    this.#countName(before, -1)
    this.#countName(after, 1)
    this.#tombstoneExpiries.delete(node)
    this.#recordsWithExclusions.delete(node)
    if (!after) this.#entries.delete(node)
    else {
      this.#digest.toggle(node, after.hash)
      this.#entries.set(node, after)
    }
    const record = after?.body.kind === 'record' ? after.body : undefined
    if (record) this.#members.add(node)
    else this.#members.delete(node)
    if (record && listsRangesToAvoid(record)) this.#recordsWithExclusions.set(node, record)
  }

  #countName(entry: SignedEntry | undefined, by: 1 | -1): void {
    if (entry?.body.kind !== 'record') return
    const count = (this.#nodeCountByName.get(entry.body.name) ?? 0) + by
    if (count === 0) this.#nodeCountByName.delete(entry.body.name)
    else this.#nodeCountByName.set(entry.body.name, count)
  }

  /**
   * Makes room for `prefix` in `#fences`, the map of freed prefixes. If the map is full, drops a prefix that is
   * outside our address pools. Returns the dropped prefixes, or undefined if no room can be made.
   */
  #makeRoomForFence(prefix: Prefix): readonly Prefix[] | undefined {
    const { tombstones, isPoolSubnet } = this.#limits
    if (this.#fences.size < tombstones) return []
    if (!isPoolSubnet(prefix)) return undefined
    for (const [text, fence] of this.#fences) {
      if (isPoolSubnet(fence.prefix)) continue
      this.#digest.toggle(text, fenceHash(fence))
      this.#fences.delete(text)
      return [fence.prefix]
    }
    return undefined
  }

  #remainingLifetimeMs(entry: SignedEntry, now: Millis): number {
    if (entry.body.kind === 'record') return Number.POSITIVE_INFINITY
    const { origin } = entry.body
    if (this.#entries.get(origin)?.hash !== entry.hash) return 0
    return Math.max(0, (this.#tombstoneExpiries.get(origin) ?? 0) - now)
  }

  #raiseFences(proof: SignedEntry, tombstone: Tombstone): Prefix[] {
    const changed: Prefix[] = []
    for (const { prefix, fence } of tombstone.fences) {
      const known = this.#fences.get(prefix.text)
      if (known && known.fence >= fence) continue
      const forgotten = known ? [] : this.#makeRoomForFence(prefix)
      if (!forgotten) continue
      changed.push(...forgotten)
      const item: FenceProof = { prefix, fence, proof }
      if (known) this.#digest.toggle(prefix.text, fenceHash(known))
      this.#digest.toggle(prefix.text, fenceHash(item))
      this.#fences.set(prefix.text, item)
      changed.push(prefix)
    }
    return changed
  }
}

const areFromClones = (before: SignedEntry | undefined, entry: SignedEntry): boolean =>
  before?.body.kind === 'record' &&
  entry.body.kind === 'record' &&
  before.hash !== entry.hash &&
  compareRecordVersions(before.body.version, entry.body.version) === 0

/**
 * True if `a` replaces `b`, an entry of the same node. The order is total, so all nodes keep the same entry regardless
 * of arrival order.
 */
export function supersedes(a: SignedEntry, b: SignedEntry): boolean {
  const order = compareRecordVersions(a.body.version, b.body.version)
  if (order !== 0) return order > 0
  if (a.body.kind !== b.body.kind) return a.body.kind === 'tombstone'
  return a.hash < b.hash
}

/** True if the record lists ranges that other nodes should avoid when they choose a subnet. */
export const listsRangesToAvoid = (record: NodeRecord | undefined): boolean =>
  record !== undefined && record.exclusions.length + record.kept.length > 0

const fenceHash = ({ prefix, fence }: PrefixFencingToken): string =>
  nonCryptographicHash(`${prefix.text}#${fence}`)

const stampOf = ({ body, hash }: SignedEntry): VersionStamp => ({
  id: body.origin,
  version: [body.version.incarnation, body.version.seqno],
  hash: hash.slice(0, 16),
})
