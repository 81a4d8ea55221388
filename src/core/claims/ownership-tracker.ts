/**
 * Stops an attacker from stealing a prefix with a backdated claim.
 *
 * Each node observes for itself who holds each prefix. A holder becomes established after `tenureMs`. If a rival claim
 * would displace an established holder, the node publishes a vote for the holder. The claim with the most votes wins
 * on every node.
 *
 * Votes take time to arrive, so the node treats the holder as the winner for another `tenureMs`, or until a majority
 * votes for a rival.
 */

import type { Prefix } from '../ip/prefix.ts'
import { type NodeId, type OwnershipVote, recordLimits } from '../records/record.ts'
import type { Millis } from '../step/rng.ts'
import type { OwnershipVotes } from './ownership-votes.ts'
import {
  type ClaimRankingRules,
  type ClaimWithOwner,
  type PrefixOwnership,
  resolveClaims,
} from './prefix-ownership.ts'

/** Which node holds a prefix and since when, according to this node's own observations. */
interface ObservedHolder {
  readonly holder: NodeId
  readonly since: Millis
  /**
   * True if this entry was loaded from disk after a restart. `holder` may have left the cluster or been evicted while
   * this agent was down.
   */
  readonly isRestored: boolean
}

interface OwnVote extends OwnershipVote {
  /** When this node published its vote on who holds the prefix. Undefined until the vote is published. */
  readonly publishedAt: Millis | undefined
}

/**
 * A prefix that one node holds and another node (`rival`) also claims. The rival says that it claimed the prefix
 * first, but timestamps can be wrong or forged.
 */
export interface ContestedClaim extends OwnershipVote {
  readonly rival: NodeId
}

export interface PrefixConflictChanges {
  /** True if this node's votes on who holds contested prefixes have changed and need publishing. */
  readonly haveVotesChanged: boolean
  readonly newlyContested: readonly ContestedClaim[]
  /** Prefixes that are no longer contested. */
  readonly noLongerContested: readonly Prefix[]
}

export interface OwnershipTrackerDeps {
  readonly ownership: PrefixOwnership
  readonly votes: OwnershipVotes
  readonly rules: Pick<ClaimRankingRules, 'fenceOf' | 'isPoolSubnet' | 'isPinned'>
  /** True if the claimant has left or been evicted since it made the claim. */
  hasDepartedSinceClaim(owned: ClaimWithOwner): boolean
  /** True if the node's eviction is pending. */
  isEvictionPending(node: NodeId): boolean
}

export class OwnershipTracker {
  readonly #self: NodeId
  readonly #tenureMs: Millis
  readonly #deps: OwnershipTrackerDeps
  readonly #observedHolders = new Map<string, ObservedHolder>()
  readonly #ownVotes = new Map<string, OwnVote>()
  readonly #firstSeenAt = new Map<NodeId, Millis>()

  constructor(self: NodeId, tenureMs: Millis, deps: OwnershipTrackerDeps) {
    this.#self = self
    this.#tenureMs = tenureMs
    this.#deps = deps
  }

  get ownVotes(): OwnershipVote[] {
    return [...this.#ownVotes.values()]
      .map(({ prefix, holder }) => ({ prefix, holder }))
      .sort((a, b) => (a.prefix.text < b.prefix.text ? -1 : 1))
  }

  recordFirstSeen(node: NodeId, now: Millis): void {
    if (!this.#firstSeenAt.has(node)) this.#firstSeenAt.set(node, now)
  }

  forget(node: NodeId): void {
    this.#firstSeenAt.delete(node)
  }

  /**
   * Restores state after a restart. Timestamps are not stored, so known nodes and undisputed claims are treated as
   * having always existed. `earlierVotes` holds this node's votes on who owns each disputed prefix.
   */
  restore(earlierVotes: readonly OwnershipVote[], now: Millis): void {
    const since = Number.NEGATIVE_INFINITY
    for (const node of this.#firstSeenAt.keys()) this.#firstSeenAt.set(node, since)
    for (const each of earlierVotes) {
      this.#ownVotes.set(each.prefix.text, { ...each, publishedAt: now })
      this.#observedHolders.set(each.prefix.text, { holder: each.holder, since, isRestored: true })
    }
    for (const [text, { holder }] of this.#observedHolders) {
      // After a restart, treat a prefix's only claimant as its long-time holder. Skip the prefixes that we voted on,
      // because the loop above has restored their holders from our votes.
      if (this.#ownVotes.has(text) || !this.#isSoleClaimant(text, holder)) continue
      this.#observedHolders.set(text, { holder, since, isRestored: true })
    }
  }

  /** True if the claim's node has held the prefix for long enough to be protected against rival claims. */
  isProtected(owned: ClaimWithOwner, now: Millis): boolean {
    const { origin, claim } = owned
    const { prefix } = claim
    const holding = this.#observedHolders.get(prefix.text)
    if (holding?.holder !== origin || now - holding.since < this.#tenureMs) return false
    if (holding.isRestored && this.#deps.hasDepartedSinceClaim(owned)) return false
    const { publishedAt = now } = this.#ownVotes.get(prefix.text) ?? {}
    const isVoteOpen =
      now - publishedAt < this.#tenureMs || this.#areRivalsBeingEvicted(prefix, origin)
    return isVoteOpen && !this.#hasRivalWithMajority(prefix, origin, now)
  }

  /**
   * Updates who holds each prefix, and casts or withdraws this node's votes on contested ones. Must be called with
   * every prefix whose claims were re-evaluated.
   */
  updateHoldersAndVotes(prefixes: Iterable<Prefix>, now: Millis): PrefixConflictChanges {
    const newlyContested: ContestedClaim[] = []
    const noLongerContested: Prefix[] = []
    for (const prefix of prefixes) {
      this.#updateObservedHolder(prefix, now)
      const ownVote = this.#ownVotes.get(prefix.text)
      if (ownVote && !this.#isContested(ownVote)) {
        this.#ownVotes.delete(prefix.text)
        noLongerContested.push(prefix)
      } else if (!ownVote) {
        const contest = this.#findConflictNeedingVote(prefix, now)
        if (!contest) continue
        this.#ownVotes.set(prefix.text, {
          prefix,
          holder: contest.holder,
          publishedAt: undefined,
        })
        newlyContested.push(contest)
      }
    }
    return {
      haveVotesChanged: newlyContested.length + noLongerContested.length > 0,
      newlyContested,
      noLongerContested,
    }
  }

  markVotesPublished(now: Millis): void {
    for (const [text, ownVote] of this.#ownVotes) {
      this.#ownVotes.set(text, { ...ownVote, publishedAt: ownVote.publishedAt ?? now })
    }
  }

  /** Returns when the next vote on a disputed prefix ends, so that the caller can re-evaluate the dispute. */
  nextDeadline(now: Millis): Millis {
    let next = Number.POSITIVE_INFINITY
    for (const { publishedAt = Number.POSITIVE_INFINITY } of this.#ownVotes.values()) {
      const at = publishedAt + this.#tenureMs
      if (at > now) next = Math.min(next, at)
    }
    return next
  }

  get contestedPrefixes(): Prefix[] {
    return [...this.#ownVotes.values()].map(({ prefix }) => prefix)
  }

  #updateObservedHolder(prefix: Prefix, now: Millis): void {
    const winner = this.#deps.ownership.winner(prefix)
    if (winner?.claim.state !== 'confirmed') this.#observedHolders.delete(prefix.text)
    else if (this.#observedHolders.get(prefix.text)?.holder !== winner.origin) {
      this.#observedHolders.set(prefix.text, {
        holder: winner.origin,
        since: now,
        isRestored: false,
      })
    }
  }

  /**
   * Returns the dispute over this prefix, if this node should vote in it. Nodes vote to protect a prefix's long-time
   * holder from a challenger.
   */
  #findConflictNeedingVote(prefix: Prefix, now: Millis): ContestedClaim | undefined {
    const standings = this.#deps.ownership.rankedClaims(prefix)
    if (standings.length < 2) return undefined
    const holding = this.#observedHolders.get(prefix.text)
    const held =
      standings.find((owned) => this.isProtected(owned, now)) ??
      (standings.some((owned) => this.#deps.hasDepartedSinceClaim(owned))
        ? standings.find(({ origin }) => origin === holding?.holder)
        : undefined)
    if (!held || this.#ownVotes.size >= recordLimits.witnessed) return undefined
    const [first] = resolveClaims(standings, {
      ...this.#deps.rules,
      isProtected: () => false,
      countVotes: ({ origin }) => {
        const published = this.#deps.votes.countVotes(prefix, origin)
        return published - Number(this.#deps.votes.hasVotedFor(this.#self, prefix, origin))
      },
    })
    const { origin: holder } = held
    return !first || first.origin === holder ? undefined : { prefix, holder, rival: first.origin }
  }

  /**
   * True if other nodes claim `holder`'s prefix, but all of these rivals are about to be evicted.
   *
   * Peers that have already applied the evictions see no conflict, so they stop voting for `holder`. Despite the lost
   * votes, we must protect `holder` until we apply the evictions too.
   */
  #areRivalsBeingEvicted({ text }: Prefix, holder: NodeId): boolean {
    const rivals = this.#deps.ownership.claimants(text).filter((origin) => origin !== holder)
    return rivals.length > 0 && rivals.every((origin) => this.#deps.isEvictionPending(origin))
  }

  #isSoleClaimant(text: string, holder: NodeId): boolean {
    return this.#deps.ownership.claimants(text).every((origin) => origin === holder)
  }

  #isContested({ prefix, holder }: OwnershipVote): boolean {
    const claimants = this.#deps.ownership.rankedClaims(prefix)
    return claimants.length > 1 && claimants.some(({ origin }) => origin === holder)
  }

  /**
   * True if the vote on a disputed prefix is already decided, because a majority supports a node other than `holder`.
   * Recently joined nodes have no vote.
   */
  #hasRivalWithMajority(prefix: Prefix, holder: NodeId, now: Millis): boolean {
    for (const [other, voters] of this.#deps.votes.votersByHolder(prefix)) {
      if (other === holder) continue
      const others = [...voters].filter((node) => node !== other)
      const known = others.filter((node) => this.#isEligibleVoter(node, now)).length
      if (known > 0 && known * 2 > this.#countEligibleVoters(now)) return true
    }
    return false
  }

  #isEligibleVoter(node: NodeId, now: Millis): boolean {
    if (node === this.#self) return true
    return now - (this.#firstSeenAt.get(node) ?? now) >= this.#tenureMs
  }

  #countEligibleVoters(now: Millis): number {
    let count = 1
    for (const at of this.#firstSeenAt.values()) if (now - at >= this.#tenureMs) count += 1
    return count
  }
}
