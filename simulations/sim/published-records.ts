/**
 * A ledger of the records and tombstones that nodes have published. The checkers derive the expected cluster state from
 * it.
 */

import { OwnershipVotes } from '../../src/core/claims/ownership-votes.ts'
import {
  type ClaimWithOwner,
  type ResolvedClaim,
  resolveClaims,
} from '../../src/core/claims/prefix-ownership.ts'
import { overlaps, type Prefix } from '../../src/core/ip/prefix.ts'
import type {
  NodeId,
  NodeRecord,
  RecordOrTombstone,
  SignedEntry,
} from '../../src/core/records/record.ts'
import { supersedes } from '../../src/core/records/record-map.ts'

export class PublishedRecords {
  readonly #entries = new Map<NodeId, SignedEntry>()
  readonly #fences = new Map<string, { prefix: Prefix; fence: number }>()
  readonly #votes = new OwnershipVotes()
  readonly #claimHistory = new Map<string, ClaimWithOwner>()
  #resolvedClaims: readonly ResolvedClaim[] | undefined
  readonly #isIgnored: (body: RecordOrTombstone) => boolean

  /**
   * `isIgnored` returns true for node records and tombstones that must be ignored, such as those with a revoked
   * certificate.
   */
  constructor(isIgnored: (body: RecordOrTombstone) => boolean = () => false) {
    this.#isIgnored = isIgnored
  }

  write(entry: SignedEntry): void {
    const { body } = entry
    if (this.#entries.get(body.origin)?.hash === entry.hash) return
    this.#resolvedClaims = undefined
    for (const owned of claimsOf(entry)) this.#claimHistory.set(claimHistoryKey(owned), owned)
    if (body.kind === 'tombstone') {
      for (const { prefix, fence } of body.fences) {
        const known = this.#fences.get(prefix.text)
        if (!known || known.fence < fence) this.#fences.set(prefix.text, { prefix, fence })
      }
    }
    const before = this.#entries.get(body.origin)
    // Let a valid entry replace an ignored entry (such as one with a revoked certificate), whatever their versions.
    // Real agents behave the same way, because they drop the ignored entry and forget its version.
    const isReadmitted = before && this.#isIgnored(before.body) && !this.#isIgnored(body)
    if (before && !isReadmitted && !supersedes(entry, before)) return
    this.#entries.set(body.origin, entry)
    this.#votes.update(body.origin, { before: witnessedBy(before), after: witnessedBy(entry) })
  }

  /** Adds everything from another ledger. */
  merge(other: PublishedRecords): void {
    for (const owned of other.#claimHistory.values())
      this.#claimHistory.set(claimHistoryKey(owned), owned)
    for (const entry of other.#entries.values()) this.write(entry)
    for (const [text, fence] of other.#fences) {
      const known = this.#fences.get(text)
      if (!known || known.fence < fence.fence) this.#fences.set(text, fence)
    }
  }

  /**
   * Returns a copy of this log whose only records and tombstones are `entries`. The copy keeps the history of past
   * subnet claims.
   */
  copyWithOnly(entries: Iterable<SignedEntry>): PublishedRecords {
    const reduced = new PublishedRecords(this.#isIgnored)
    for (const owned of this.#claimHistory.values())
      reduced.#claimHistory.set(claimHistoryKey(owned), owned)
    for (const entry of entries) reduced.write(entry)
    return reduced
  }

  /**
   * Rolls a node's record back to the copies that other hosts have (`entries`). Call this when the node's disk is
   * lost, because its latest record may have existed only there.
   */
  resetOrigin(origin: NodeId, entries: Iterable<SignedEntry>): void {
    const before = this.#entries.get(origin)
    this.#votes.update(origin, { before: witnessedBy(before), after: [] })
    this.#entries.delete(origin)
    this.#resolvedClaims = undefined
    for (const entry of entries) this.write(entry)
  }

  get(origin: NodeId): SignedEntry | undefined {
    return this.#entries.get(origin)
  }

  /** The records of all nodes that have not left or been evicted. */
  get records(): NodeRecord[] {
    return this.#trustedEntries.flatMap(({ body }) => (body.kind === 'record' ? [body] : []))
  }

  get #trustedEntries(): SignedEntry[] {
    return [...this.#entries.values()].filter(({ body }) => !this.#isIgnored(body))
  }

  /** Every claim that was ever published, once for each state that it went through. */
  get claimHistory(): Iterable<ClaimWithOwner> {
    return this.#claimHistory.values()
  }

  /** Makes `resolvedClaims` recompute which subnet claims win. Call it when the operator expels or readmits a node. */
  invalidateResolvedClaims(): void {
    this.#resolvedClaims = undefined
  }

  /**
   * All current subnet claims, and whether each wins against competing claims. Recomputed from scratch after every
   * change.
   */
  get resolvedClaims(): readonly ResolvedClaim[] {
    this.#resolvedClaims ??= resolveClaims(this.#trustedEntries.flatMap(claimsOf), {
      fenceOf: (prefix) => this.fenceOf(prefix),
      // All simulated nodes use the same pool, so every claim belongs to it.
      isPoolSubnet: () => true,
      isPinned: () => false,
      isProtected: () => false,
      countVotes: ({ origin, claim }) => this.#votes.countVotes(claim.prefix, origin),
    })
    return this.#resolvedClaims
  }

  witnessCount({ origin, claim }: ClaimWithOwner): number {
    return this.#votes.countVotes(claim.prefix, origin)
  }

  fenceOf(prefix: Prefix): number {
    let floor = 0
    for (const { prefix: fenced, fence } of this.#fences.values()) {
      if (overlaps(fenced, prefix)) floor = Math.max(floor, fence)
    }
    return floor
  }
}

const claimsOf = ({ body }: SignedEntry): ClaimWithOwner[] =>
  body.kind === 'record' ? body.claims.map((claim) => ({ origin: body.origin, claim })) : []

const witnessedBy = (entry: SignedEntry | undefined) =>
  entry?.body.kind === 'record' ? entry.body.witnessed : []

const claimHistoryKey = ({ origin, claim }: ClaimWithOwner): string =>
  `${origin} ${claim.prefix.text} ${claim.state} ${claim.confirmedAtMs} ${claim.fence}`
