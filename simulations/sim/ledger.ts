/**
 * A ledger of the records and tombstones that nodes have published. The checkers derive the expected cluster state from
 * it.
 */

import {
  type ClaimWithOwner,
  type ResolvedClaim,
  resolveClaims,
} from '../../src/core/claims/ownership.ts'
import { VotesOnPrefixHolders } from '../../src/core/claims/tenure.ts'
import { overlaps, type Prefix } from '../../src/core/ip/prefix.ts'
import type {
  NodeId,
  NodeRecord,
  RecordOrTombstone,
  SignedEntry,
} from '../../src/core/records/record.ts'
import { supersedes } from '../../src/core/records/record-map.ts'

export class LogOfPublishedEntries {
  readonly #entries = new Map<NodeId, SignedEntry>()
  readonly #fences = new Map<string, { prefix: Prefix; fence: number }>()
  readonly #witnesses = new VotesOnPrefixHolders()
  readonly #past = new Map<string, ClaimWithOwner>()
  #standings: readonly ResolvedClaim[] | undefined
  readonly #isOut: (body: RecordOrTombstone) => boolean

  /**
   * `isOut` returns true for node records and tombstones that must be ignored, such as those with a revoked
   * certificate.
   */
  constructor(isOut: (body: RecordOrTombstone) => boolean = () => false) {
    this.#isOut = isOut
  }

  write(entry: SignedEntry): void {
    const { body } = entry
    if (this.#entries.get(body.origin)?.hash === entry.hash) return
    this.#standings = undefined
    for (const owned of claimsOf(entry)) this.#past.set(pastKey(owned), owned)
    if (body.kind === 'tombstone') {
      for (const { prefix, fence } of body.fences) {
        const known = this.#fences.get(prefix.text)
        if (!known || known.fence < fence) this.#fences.set(prefix.text, { prefix, fence })
      }
    }
    const before = this.#entries.get(body.origin)
    // A valid entry replaces an untrusted one (for example, one with a revoked certificate), even if its version is
    // lower. This mirrors the agents, which drop the untrusted entry and so have no version to compare with.
    const isReadmitted = before && this.#isOut(before.body) && !this.#isOut(body)
    if (before && !isReadmitted && !supersedes(entry, before)) return
    this.#entries.set(body.origin, entry)
    this.#witnesses.update(body.origin, { before: witnessedBy(before), after: witnessedBy(entry) })
  }

  /** Adds everything from another ledger. */
  join(other: LogOfPublishedEntries): void {
    for (const owned of other.#past.values()) this.#past.set(pastKey(owned), owned)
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
  reducedTo(entries: Iterable<SignedEntry>): LogOfPublishedEntries {
    const reduced = new LogOfPublishedEntries(this.#isOut)
    for (const owned of this.#past.values()) reduced.#past.set(pastKey(owned), owned)
    for (const entry of entries) reduced.write(entry)
    return reduced
  }

  /**
   * Resets this log's entry for the node `origin` to what other hosts know about it, given as `entries`. Used when the
   * node's disk is lost, because its latest record may have existed only on that disk.
   */
  rewrite(origin: NodeId, entries: Iterable<SignedEntry>): void {
    const before = this.#entries.get(origin)
    this.#witnesses.update(origin, { before: witnessedBy(before), after: [] })
    this.#entries.delete(origin)
    this.#standings = undefined
    for (const entry of entries) this.write(entry)
  }

  get(origin: NodeId): SignedEntry | undefined {
    return this.#entries.get(origin)
  }

  /** The records of all nodes that have not left or been evicted. */
  get records(): NodeRecord[] {
    return this.#counting.flatMap(({ body }) => (body.kind === 'record' ? [body] : []))
  }

  get #counting(): SignedEntry[] {
    return [...this.#entries.values()].filter(({ body }) => !this.#isOut(body))
  }

  /** Every claim that was ever published, once for each state that it went through. */
  get past(): Iterable<ClaimWithOwner> {
    return this.#past.values()
  }

  /** Makes `standings` recompute which subnet claims win. Call it when the operator expels or readmits a node. */
  admissionChanged(): void {
    this.#standings = undefined
  }

  /**
   * All current subnet claims, and whether each wins against competing claims. Recomputed from scratch after every
   * change.
   */
  get standings(): readonly ResolvedClaim[] {
    this.#standings ??= resolveClaims(this.#counting.flatMap(claimsOf), {
      fenceOf: (prefix) => this.fenceOf(prefix),
      // All simulated nodes use the same pool, so every claim belongs to it.
      isOurs: () => true,
      isPinned: () => false,
      isHeld: () => false,
      support: ({ origin, claim }) => this.#witnesses.count(claim.prefix, origin),
    })
    return this.#standings
  }

  support({ origin, claim }: ClaimWithOwner): number {
    return this.#witnesses.count(claim.prefix, origin)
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

const pastKey = ({ origin, claim }: ClaimWithOwner): string =>
  `${origin} ${claim.prefix.text} ${claim.state} ${claim.confirmedAtMs} ${claim.fence}`
