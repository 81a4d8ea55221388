/**
 * Resolves conflicts between overlapping subnet claims, to find the holder of each prefix.
 *
 * Claims are ranked by the rules in `ClaimPrecedenceRule`: the first rule that distinguishes two claims decides. A
 * claim wins unless it overlaps a higher-ranking winner. Winners therefore never overlap, and a claim without a rival
 * always wins.
 *
 * All nodes converge on the same holders, because the rules depend on shared data: the records, the pools and the
 * operator's certificates. A node relies on its own observations only briefly, to protect a long-time holder during a
 * vote.
 *
 * After a change, only the affected claims are re-evaluated.
 */

import { comparePrefixes, contains, type Prefix } from '../ip/prefix.ts'
import { PrefixTrie } from '../ip/prefix-trie.ts'
import type { NodeId, SubnetClaim } from '../records/record.ts'

interface ClaimsOnPrefix {
  readonly prefix: Prefix
  readonly claims: Map<NodeId, SubnetClaim>
}

export class PrefixOwnership {
  /**
   * All nodes' claims to subnets of the address pools that this node is configured with. These subnets never nest: any
   * two are either equal or disjoint.
   */
  readonly #poolClaims = new PrefixTrie<ClaimsOnPrefix>()
  readonly #foreignClaims = new PrefixTrie<ClaimsOnPrefix>()
  readonly #resolvedByPrefix = new Map<string, readonly ResolvedClaim[]>()
  readonly #losingClaimsByNode = new Map<NodeId, Map<string, SubnetClaim>>()
  readonly #rules: ClaimRankingRules

  constructor(rules: ClaimRankingRules) {
    this.#rules = rules
  }

  /** Replaces the claims of `origin`. Returns all prefixes whose winners or losers may have changed. */
  update(
    origin: NodeId,
    change: { before: readonly SubnetClaim[]; after: readonly SubnetClaim[] },
  ): Map<string, Prefix> {
    for (const { prefix } of change.before) this.#removeClaim(origin, prefix)
    for (const claim of change.after) this.#addClaim(origin, claim)
    return this.reevaluate([...change.before, ...change.after].map(({ prefix }) => prefix))
  }

  isClaimed(prefix: Prefix): boolean {
    return this.#trieFor(prefix).get(prefix) !== undefined
  }

  /** Re-evaluates all claims that overlap `prefixes`. Returns all prefixes whose winners or losers may have changed. */
  reevaluate(prefixes: Iterable<Prefix>): Map<string, Prefix> {
    const evaluated = new Map<string, Prefix>()
    for (const prefix of prefixes) {
      if (evaluated.has(prefix.text)) continue
      evaluated.set(prefix.text, prefix)
      this.#evaluateOverlapping(prefix, evaluated)
      if (!this.isClaimed(prefix)) this.#setResolvedClaims(prefix, [])
    }
    return evaluated
  }

  winner(prefix: Prefix): ResolvedClaim | undefined {
    return this.rankedClaims(prefix).find(({ standing }) => standing === 'winner')
  }

  rankedClaims(prefix: Prefix): readonly ResolvedClaim[] {
    return this.#resolvedByPrefix.get(prefix.text) ?? []
  }

  claimants(text: string): NodeId[] {
    return (this.#resolvedByPrefix.get(text) ?? []).map(({ origin }) => origin)
  }

  holder(prefix: Prefix): ResolvedClaim | undefined {
    for (const slots of [this.#poolClaims, this.#foreignClaims]) {
      for (const slot of slots.overlapping(prefix)) {
        const winner = this.winner(slot.prefix)
        if (winner) return winner
      }
    }
    return undefined
  }

  /**
   * Returns the nodes whose tentative claim in `pool` was beaten by a rival claim, sorted by id. Each of them is about
   * to choose another subnet.
   */
  tentativeLosersIn(pool: Prefix): NodeId[] {
    const losers: NodeId[] = []
    for (const [origin, claims] of this.#losingClaimsByNode) {
      for (const { state, prefix } of claims.values()) {
        if (state !== 'tentative' || !contains(pool, prefix)) continue
        losers.push(origin)
        break
      }
    }
    return losers.sort()
  }

  *all(): Generator<ResolvedClaim> {
    for (const slots of [this.#poolClaims, this.#foreignClaims]) {
      for (const slot of slots.values()) yield* this.rankedClaims(slot.prefix)
    }
  }

  #trieFor(prefix: Prefix): PrefixTrie<ClaimsOnPrefix> {
    return this.#rules.isPoolSubnet(prefix) ? this.#poolClaims : this.#foreignClaims
  }

  #addClaim(origin: NodeId, claim: SubnetClaim): void {
    const slots = this.#trieFor(claim.prefix)
    const slot = slots.get(claim.prefix) ?? { prefix: claim.prefix, claims: new Map() }
    slot.claims.set(origin, claim)
    slots.set(claim.prefix, slot)
  }

  #removeClaim(origin: NodeId, prefix: Prefix): void {
    this.#losingClaimsByNode.get(origin)?.delete(prefix.text)
    if (this.#losingClaimsByNode.get(origin)?.size === 0) this.#losingClaimsByNode.delete(origin)
    const slots = this.#trieFor(prefix)
    const slot = slots.get(prefix)
    if (!slot) return
    slot.claims.delete(origin)
    if (slot.claims.size === 0) slots.delete(prefix)
  }

  #evaluateOverlapping(prefix: Prefix, evaluated: Map<string, Prefix>): void {
    if (!this.#rules.isPoolSubnet(prefix)) return this.#evaluateForeign(prefix, evaluated)
    const wasClaimed = this.#resolvedByPrefix.has(prefix.text)
    const slot = this.#poolClaims.get(prefix)
    this.#resolveClaimsOn(slot ? [slot] : [], evaluated)
    // Re-evaluate the overlapping foreign claims only if the subnet has gone from free to claimed, or back. A foreign
    // claim loses to any claim on the subnet, so it makes no difference who holds the subnet.
    if (wasClaimed === (slot !== undefined)) return
    for (const other of [...this.#foreignClaims.overlapping(prefix)]) {
      if (!evaluated.has(other.prefix.text)) this.#evaluateForeign(other.prefix, evaluated)
    }
  }

  /**
   * Re-evaluates the claims that do not fit our pool configuration, after a change to `prefix`. To find the affected
   * claims, we take the broadest one that contains `prefix`, and everything inside it.
   */
  #evaluateForeign(prefix: Prefix, evaluated: Map<string, Prefix>): void {
    const [broadest] = this.#foreignClaims.valuesContaining(prefix)
    this.#resolveClaimsOn(
      [...this.#foreignClaims.valuesWithin(broadest?.prefix ?? prefix)],
      evaluated,
    )
  }

  #resolveClaimsOn(slots: readonly ClaimsOnPrefix[], evaluated: Map<string, Prefix>): void {
    const standings = new Map<string, ResolvedClaim[]>(slots.map((slot) => [slot.prefix.text, []]))
    const claims = slots.flatMap((slot) =>
      [...slot.claims].map(([origin, claim]) => ({ origin, claim })),
    )
    const isTaken = (claimed: Prefix): boolean =>
      !this.#rules.isPoolSubnet(claimed) && !this.#poolClaims.overlapping(claimed).next().done
    for (const standing of resolveClaims(claims, this.#rules, isTaken)) {
      standings.get(standing.claim.prefix.text)?.push(standing)
    }
    for (const slot of slots) {
      evaluated.set(slot.prefix.text, slot.prefix)
      this.#setResolvedClaims(slot.prefix, standings.get(slot.prefix.text) ?? [])
    }
  }

  #setResolvedClaims(prefix: Prefix, standings: readonly ResolvedClaim[]): void {
    if (standings.length === 0) this.#resolvedByPrefix.delete(prefix.text)
    else this.#resolvedByPrefix.set(prefix.text, standings)
    for (const { origin, claim, standing } of standings) {
      const yielding = this.#losingClaimsByNode.get(origin) ?? new Map<string, SubnetClaim>()
      if (standing === 'winner') yielding.delete(prefix.text)
      else yielding.set(prefix.text, claim)
      if (yielding.size === 0) this.#losingClaimsByNode.delete(origin)
      else this.#losingClaimsByNode.set(origin, yielding)
    }
  }
}

export interface ClaimWithOwner {
  readonly origin: NodeId
  readonly claim: SubnetClaim
}

export interface ResolvedClaim extends ClaimWithOwner {
  /**
   * The claim's outcome:
   * - `winner`: the claim owns the prefix.
   * - `yielding`: the claim lost to another claim.
   * - `fenced`: the claim lost, and was made before the cluster last released the prefix.
   */
  readonly standing: 'winner' | 'yielding' | 'fenced'
  /** The rule by which the claim lost. Undefined for a winner. */
  readonly lostBy?: ClaimPrecedenceRule
}

/** The rules of precedence, in the order in which they are applied. */
export type ClaimPrecedenceRule =
  | 'pool'
  | 'pinned'
  | 'held'
  | 'witnesses'
  | 'fence'
  | 'confirmed'
  | 'used'
  | 'earlier'
  | 'node-id'
  | 'prefix'

export interface ClaimRankingRules {
  fenceOf(prefix: Prefix): number
  /**
   * True if `prefix` is a subnet of one of this node's pools. A claim to such a subnet outranks a claim to any other
   * prefix. This stops a node from taking over our subnets by declaring a different pool and claiming an overlapping
   * prefix.
   */
  isPoolSubnet(prefix: Prefix): boolean
  /** True if the operator assigned the prefix to the claiming node. */
  isPinned(owned: ClaimWithOwner): boolean
  /**
   * True if the claim's node has held the prefix for a long time. To take a protected prefix, a rival needs the other
   * nodes' votes or an assignment by the operator.
   */
  isProtected(owned: ClaimWithOwner): boolean
  /** Counts the nodes that vote for this claim in a dispute. Each node votes for the owner that it saw first. */
  countVotes(owned: ClaimWithOwner): number
}

/**
 * Ranks overlapping claims by the rules in `ClaimPrecedenceRule`, and marks each as a winner or a loser. `isTaken`
 * tells whether a prefix already belongs to a claim outside `claims`.
 *
 * Each claim carries its prefix's fencing token, a counter that increases whenever the prefix is released. A stale
 * token lowers a claim's rank, but an attacker cannot raise the rank by inflating the token.
 */
export function resolveClaims(
  claims: Iterable<ClaimWithOwner>,
  rules: ClaimRankingRules,
  isTaken: (prefix: Prefix) => boolean = () => false,
): ResolvedClaim[] {
  const winners = new PrefixTrie<RankedClaim>()
  const ranked = [...claims].map((owned) => toRankedClaim(owned, rules))
  ranked.sort((a, b) => findDecidingRule(a, b)?.order ?? 0)
  return ranked.map((each): ResolvedClaim => {
    const { owned, isFenced } = each
    const { prefix } = owned.claim
    const [before] = winners.overlapping(prefix)
    const overlapsPoolClaim = isTaken(prefix)
    if (!before && !overlapsPoolClaim) {
      winners.set(prefix, each)
      return { ...owned, standing: 'winner' }
    }
    // Record why this claim lost. `pool` means that the claimed prefix is not a subnet of our pools, and overlaps a
    // claimed pool subnet.
    const lostBy =
      overlapsPoolClaim || !before ? 'pool' : (findDecidingRule(before, each)?.rule ?? 'prefix')
    return { ...owned, standing: isFenced ? 'fenced' : 'yielding', lostBy }
  })
}

interface RankedClaim {
  readonly owned: ClaimWithOwner
  readonly isPoolSubnet: boolean
  readonly isPinned: boolean
  readonly isProtected: boolean
  readonly votes: number
  readonly isFenced: boolean
}

function toRankedClaim(owned: ClaimWithOwner, rules: ClaimRankingRules): RankedClaim {
  const { prefix, fence } = owned.claim
  return {
    owned,
    isPoolSubnet: rules.isPoolSubnet(prefix),
    isPinned: rules.isPinned(owned),
    isProtected: rules.isProtected(owned),
    votes: rules.countVotes(owned),
    isFenced: fence < rules.fenceOf(prefix),
  }
}

interface DecidingRule {
  readonly rule: ClaimPrecedenceRule
  /** Negative if the first claim wins. */
  readonly order: number
}

/**
 * Compares two claims by each ranking rule in turn, and returns the first rule on which they differ. Returns undefined
 * for a tie.
 */
function findDecidingRule(a: RankedClaim, b: RankedClaim): DecidingRule | undefined {
  if (a.isPoolSubnet !== b.isPoolSubnet) return { rule: 'pool', order: a.isPoolSubnet ? -1 : 1 }
  if (a.isPinned !== b.isPinned) return { rule: 'pinned', order: a.isPinned ? -1 : 1 }
  if (a.isProtected !== b.isProtected) return { rule: 'held', order: a.isProtected ? -1 : 1 }
  if (a.votes !== b.votes) return { rule: 'witnesses', order: b.votes - a.votes }
  if (a.isFenced !== b.isFenced) return { rule: 'fence', order: a.isFenced ? 1 : -1 }
  return compareByOwnFields(a.owned, b.owned)
}

/** The start of 2020. Any earlier timestamp is assumed to come from a clock that was never set. */
export const earliestValidTimestampMs = 1_577_836_800_000

/**
 * Orders subnet claims by precedence. The first rule that tells two claims apart decides:
 * 1. A confirmed claim beats an unconfirmed one.
 * 2. A claim marked `used` beats an unused one.
 * 3. The claim that was confirmed earlier wins.
 * 4. Node id and prefix break ties.
 */
export const compareClaimsByPrecedence = (a: ClaimWithOwner, b: ClaimWithOwner): number =>
  compareByOwnFields(a, b)?.order ?? 0

/**
 * Compares two subnet claims by their own fields only. Outside evidence is ignored, such as other nodes' votes on who
 * held the subnet first.
 */
function compareByOwnFields(a: ClaimWithOwner, b: ClaimWithOwner): DecidingRule | undefined {
  if (a.claim.state !== b.claim.state)
    return { rule: 'confirmed', order: a.claim.state === 'confirmed' ? -1 : 1 }
  if (a.claim.used !== b.claim.used) return { rule: 'used', order: a.claim.used ? -1 : 1 }
  const aSince = confirmationTimeForRanking(a.claim)
  const bSince = confirmationTimeForRanking(b.claim)
  if (aSince !== bSince) return { rule: 'earlier', order: aSince - bSince }
  if (a.origin !== b.origin) return { rule: 'node-id', order: a.origin < b.origin ? -1 : 1 }
  const order = comparePrefixes(a.claim.prefix, b.claim.prefix)
  return order === 0 ? undefined : { rule: 'prefix', order }
}

/**
 * Returns the time at which a subnet claim was confirmed, for ranking it against rival claims. A timestamp from a
 * clock that was never set ranks last, because it would otherwise make the claim look oldest.
 */
const confirmationTimeForRanking = ({ state, confirmedAtMs }: SubnetClaim): number =>
  state === 'confirmed' && confirmedAtMs < earliestValidTimestampMs
    ? Number.MAX_SAFE_INTEGER
    : confirmedAtMs
