/**
 * Protects long-standing holders of prefixes against rival claims, whose timestamps could be forged.
 *
 * Each node tracks who holds each prefix, and since when. If a rival would displace a holder of at least `tenureMs`,
 * the node votes for the holder by publishing a witness report. It then protects the holder for another `tenureMs`,
 * which gives the other nodes time to vote. The protection ends early if most established nodes vote for a different
 * holder. In the end, the claim with the most votes wins on every node.
 */

import type { Prefix } from '../ip/prefix.ts'
import { type NodeId, recordLimits, type VoteOnPrefixHolder } from '../records/record.ts'
import type { Millis } from '../step/rng.ts'
import {
  type ClaimRankingRules,
  type ClaimWithOwner,
  type PrefixOwnership,
  resolveClaims,
} from './ownership.ts'

/** Which node holds a prefix and since when, according to this node's own observations. */
interface Holding {
  readonly holder: NodeId
  readonly since: Millis
  /**
   * True if this entry was loaded from disk after a restart. `holder` may have left the cluster or been evicted while
   * this agent was down.
   */
  readonly isRestored: boolean
}

interface OwnReport extends VoteOnPrefixHolder {
  /** When this node published its vote on who holds the prefix. Undefined until the vote is published. */
  readonly publishedAt: Millis | undefined
}

/**
 * A prefix that one node holds and another node (`rival`) also claims. The rival says that it claimed the prefix
 * first, but timestamps can be wrong or forged.
 */
export interface ContestedClaim extends VoteOnPrefixHolder {
  readonly rival: NodeId
}

export interface ChangesInContestedPrefixes {
  /** True if this node's votes on who holds contested prefixes have changed and need publishing. */
  readonly changed: boolean
  readonly begun: readonly ContestedClaim[]
  /** Prefixes that are no longer contested. */
  readonly over: readonly Prefix[]
}

export interface PrefixHolderTrackerDeps {
  readonly ownership: PrefixOwnership
  readonly witnesses: VotesOnPrefixHolders
  readonly rules: Pick<ClaimRankingRules, 'fenceOf' | 'isOurs' | 'isPinned'>
  /** True if the claimant has left or been evicted since it made the claim. */
  isEnded(owned: ClaimWithOwner): boolean
  /** True if the node's eviction is pending. */
  isEnding(node: NodeId): boolean
}

export class PrefixHolderTracker {
  readonly #self: NodeId
  readonly #tenureMs: Millis
  readonly #deps: PrefixHolderTrackerDeps
  readonly #holdings = new Map<string, Holding>()
  readonly #ownReports = new Map<string, OwnReport>()
  readonly #metAt = new Map<NodeId, Millis>()

  constructor(self: NodeId, tenureMs: Millis, deps: PrefixHolderTrackerDeps) {
    this.#self = self
    this.#tenureMs = tenureMs
    this.#deps = deps
  }

  get witnessed(): VoteOnPrefixHolder[] {
    return [...this.#ownReports.values()]
      .map(({ prefix, holder }) => ({ prefix, holder }))
      .sort((a, b) => (a.prefix.text < b.prefix.text ? -1 : 1))
  }

  met(node: NodeId, now: Millis): void {
    if (!this.#metAt.has(node)) this.#metAt.set(node, now)
  }

  forget(node: NodeId): void {
    this.#metAt.delete(node)
  }

  /**
   * Restores state after a restart. `published` holds this node's earlier votes on who holds each contested prefix.
   * All nodes known before the restart are treated as long-time members. Unchallenged holders are treated as having
   * always held their prefixes.
   */
  restored(published: readonly VoteOnPrefixHolder[], now: Millis): void {
    const since = Number.NEGATIVE_INFINITY
    for (const node of this.#metAt.keys()) this.#metAt.set(node, since)
    for (const each of published) {
      this.#ownReports.set(each.prefix.text, { ...each, publishedAt: now })
      this.#holdings.set(each.prefix.text, { holder: each.holder, since, isRestored: true })
    }
    for (const [text, { holder }] of this.#holdings) {
      // After a restart, assume that the prefix's holder has held it long enough to be protected against rivals. Do
      // not assume so if another node claims the prefix too. In that case, the only evidence of the earlier holder is
      // the report that this node published before the restart, which the loop above restores.
      if (this.#ownReports.has(text) || !this.#isAlone(text, holder)) continue
      this.#holdings.set(text, { holder, since, isRestored: true })
    }
  }

  /** True if the claim's node has held the prefix for long enough to be protected against rival claims. */
  isHeld(owned: ClaimWithOwner, now: Millis): boolean {
    const { origin, claim } = owned
    const { prefix } = claim
    const holding = this.#holdings.get(prefix.text)
    if (holding?.holder !== origin || now - holding.since < this.#tenureMs) return false
    if (holding.isRestored && this.#deps.isEnded(owned)) return false
    const { publishedAt = now } = this.#ownReports.get(prefix.text) ?? {}
    const isOpen = now - publishedAt < this.#tenureMs || this.#areRivalsBeingEvicted(prefix, origin)
    return isOpen && !this.#isOverruled(prefix, origin, now)
  }

  /**
   * Updates who holds each prefix, and casts or withdraws this node's votes on contested ones. Must be called with
   * every prefix whose claims were re-evaluated.
   */
  review(prefixes: Iterable<Prefix>, now: Millis): ChangesInContestedPrefixes {
    const begun: ContestedClaim[] = []
    const over: Prefix[] = []
    for (const prefix of prefixes) {
      this.#updateHolding(prefix, now)
      const testimony = this.#ownReports.get(prefix.text)
      if (testimony && !this.#isContested(testimony)) {
        this.#ownReports.delete(prefix.text)
        over.push(prefix)
      } else if (!testimony) {
        const contest = this.#contest(prefix, now)
        if (!contest) continue
        this.#ownReports.set(prefix.text, {
          prefix,
          holder: contest.holder,
          publishedAt: undefined,
        })
        begun.push(contest)
      }
    }
    return { changed: begun.length + over.length > 0, begun, over }
  }

  published(now: Millis): void {
    for (const [text, testimony] of this.#ownReports) {
      this.#ownReports.set(text, { ...testimony, publishedAt: testimony.publishedAt ?? now })
    }
  }

  /** Returns when the next voting period on a contested prefix ends. Contested prefixes must be re-evaluated then. */
  nextDeadline(now: Millis): Millis {
    let next = Number.POSITIVE_INFINITY
    for (const { publishedAt = Number.POSITIVE_INFINITY } of this.#ownReports.values()) {
      const at = publishedAt + this.#tenureMs
      if (at > now) next = Math.min(next, at)
    }
    return next
  }

  get contested(): Prefix[] {
    return [...this.#ownReports.values()].map(({ prefix }) => prefix)
  }

  #updateHolding(prefix: Prefix, now: Millis): void {
    const winner = this.#deps.ownership.winner(prefix)
    if (winner?.claim.state !== 'confirmed') this.#holdings.delete(prefix.text)
    else if (this.#holdings.get(prefix.text)?.holder !== winner.origin) {
      this.#holdings.set(prefix.text, { holder: winner.origin, since: now, isRestored: false })
    }
  }

  /**
   * Checks whether another node is trying to take the prefix from a node that has held it for a long time. Conflicts
   * of this kind are settled by vote. Returns the conflict if the holder needs our vote to keep the prefix.
   */
  #contest(prefix: Prefix, now: Millis): ContestedClaim | undefined {
    const standings = this.#deps.ownership.standings(prefix)
    if (standings.length < 2) return undefined
    const holding = this.#holdings.get(prefix.text)
    const held =
      standings.find((owned) => this.isHeld(owned, now)) ??
      (standings.some((owned) => this.#deps.isEnded(owned))
        ? standings.find(({ origin }) => origin === holding?.holder)
        : undefined)
    if (!held || this.#ownReports.size >= recordLimits.witnessed) return undefined
    const [first] = resolveClaims(standings, {
      ...this.#deps.rules,
      isHeld: () => false,
      support: ({ origin }) => {
        const published = this.#deps.witnesses.count(prefix, origin)
        return published - Number(this.#deps.witnesses.names(this.#self, prefix, origin))
      },
    })
    const { origin: holder } = held
    return !first || first.origin === holder ? undefined : { prefix, holder, rival: first.origin }
  }

  /**
   * True if `holder` has rivals for the prefix, and all of them are about to be evicted.
   *
   * In that case `holder` must keep its priority until this node has evicted the rivals. Peers may evict them sooner,
   * and then stop voting for `holder`. Without the priority, this node could then give the prefix to one of the
   * rivals.
   */
  #areRivalsBeingEvicted({ text }: Prefix, holder: NodeId): boolean {
    const rivals = this.#deps.ownership.claimants(text).filter((origin) => origin !== holder)
    return rivals.length > 0 && rivals.every((origin) => this.#deps.isEnding(origin))
  }

  #isAlone(text: string, holder: NodeId): boolean {
    return this.#deps.ownership.claimants(text).every((origin) => origin === holder)
  }

  #isContested({ prefix, holder }: VoteOnPrefixHolder): boolean {
    const claimants = this.#deps.ownership.standings(prefix)
    return claimants.length > 1 && claimants.some(({ origin }) => origin === holder)
  }

  /**
   * When several nodes claim a prefix, the other nodes vote on who held it before the conflict. Returns true if one of
   * the rivals of `holder` has a majority, so that there is no point in waiting for more votes. Only nodes that we
   * have known for at least `tenureMs` count as voters.
   */
  #isOverruled(prefix: Prefix, holder: NodeId, now: Millis): boolean {
    for (const [other, published] of this.#deps.witnesses.holders(prefix)) {
      if (other === holder) continue
      const others = [...published].filter((node) => node !== other)
      const known = others.filter((node) => this.#isLongKnown(node, now)).length
      if (known > 0 && known * 2 > this.#longKnown(now)) return true
    }
    return false
  }

  #isLongKnown(node: NodeId, now: Millis): boolean {
    if (node === this.#self) return true
    return now - (this.#metAt.get(node) ?? now) >= this.#tenureMs
  }

  #longKnown(now: Millis): number {
    let count = 1
    for (const at of this.#metAt.values()) if (now - at >= this.#tenureMs) count += 1
    return count
  }
}

export class VotesOnPrefixHolders {
  /**
   * The nodes that vote on who held a contested prefix first, indexed by prefix and then by the holder that they vote
   * for.
   */
  readonly #witnessed = new Map<string, Map<NodeId, Set<NodeId>>>()

  /**
   * Replaces the votes of the node `witness`. Each vote says who holds a contested prefix. Returns the prefixes that
   * must be re-evaluated.
   */
  update(
    witness: NodeId,
    change: { before: readonly VoteOnPrefixHolder[]; after: readonly VoteOnPrefixHolder[] },
  ): Prefix[] {
    for (const { prefix, holder } of change.before) {
      const holders = this.#witnessed.get(prefix.text)
      const published = holders?.get(holder)
      published?.delete(witness)
      if (published?.size === 0) holders?.delete(holder)
      if (holders?.size === 0) this.#witnessed.delete(prefix.text)
    }
    for (const { prefix, holder } of change.after) {
      const holders = this.#witnessed.get(prefix.text) ?? new Map<NodeId, Set<NodeId>>()
      holders.set(holder, (holders.get(holder) ?? new Set()).add(witness))
      this.#witnessed.set(prefix.text, holders)
    }
    return [...change.before, ...change.after].map(({ prefix }) => prefix)
  }

  /** Counts the nodes that report `holder` as the prefix's holder, excluding the holder itself. */
  count(prefix: Prefix, holder: NodeId): number {
    const published = this.#witnessed.get(prefix.text)?.get(holder)
    return published ? published.size - Number(published.has(holder)) : 0
  }

  /** True if the node `witness` votes for `holder` as the prefix's holder. A vote for itself does not count. */
  names(witness: NodeId, prefix: Prefix, holder: NodeId): boolean {
    return (
      witness !== holder && this.#witnessed.get(prefix.text)?.get(holder)?.has(witness) === true
    )
  }

  /** Returns each node that is reported to have held the prefix, paired with the nodes that report it. */
  holders(prefix: Prefix): Iterable<readonly [NodeId, ReadonlySet<NodeId>]> {
    return this.#witnessed.get(prefix.text) ?? []
  }
}
