/**
 * Claims one subnet of each address pool for this node.
 *
 * The node publishes a tentative claim to a free subnet, and stores it on disk. It confirms the claim if no rival claim
 * appears within `settleMs`, or sooner if all live nodes have seen it and there is no rival. While claims compete or
 * the host is starved of CPU, the wait is extended, up to five times `settleMs`.
 *
 * Nodes that lose a race for a subnet choose again. The k-th loser by node id takes the k-th free subnet, so they do
 * not collide a second time. Even a confirmed claim can lose, for example after a partition, and the node then claims
 * another subnet.
 */

import type { Family } from '../ip/address.ts'
import { formatPool, isSubnetOfPool, type Pool } from '../ip/pool.ts'
import { overlaps, type Prefix } from '../ip/prefix.ts'
import { widenPoolByOneBit } from '../ip/unused-pool.ts'
import type { OwnStateStore } from '../records/own-state-store.ts'
import { recordLimits, type SubnetClaim } from '../records/record.ts'
import type { AgentContext } from '../step/agent-context.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import { SubnetChooser, type SubnetChooserDeps } from './subnet-chooser.ts'
import {
  excludedFractionOfPool,
  positionAmongLosers,
  subnetsOverlappingHostNetworks,
} from './subnets.ts'

interface OwnClaim {
  readonly claim: SubnetClaim
  /** The time at which a tentative claim will be confirmed, unless a rival claim appears. */
  readonly confirmAt: Millis
  /** The upper limit for `confirmAt`: the claim's confirmation cannot be postponed beyond this time. */
  readonly confirmAtLatest: Millis
  /** Set once every live node has seen the claim, and no other node claims the same subnet. */
  readonly isSeenAndUnopposed?: true
}

export interface SubnetClaimantDeps extends SubnetChooserDeps {
  readonly store: OwnStateStore
}

/**
 * Delay before a node that lost a race chooses another subnet. Competing claims arrive in a burst, and the delay avoids
 * publishing a new choice after each of them.
 */
const rechooseDelayMs = 25
/**
 * If the timer that confirms a subnet claim fires more than this late, confirmation is postponed. The host is starved
 * of CPU, and may not have read a rival claim yet.
 */
const timerLatenessMsMax = 50
/**
 * The longest wait before a subnet claim is confirmed, in multiples of `settleMs`. The wait is extended while nodes
 * race for subnets or the host is starved of CPU.
 */
const settleMultiplierMax = 5
/**
 * When two nodes claim one subnet, the other nodes vote on who held it first. If this node is losing the vote, it
 * waits this long before giving up the subnet, because the first votes to arrive may not reflect the majority.
 */
const voteWaitMs = 1_000

export class SubnetClaimant {
  readonly #context: AgentContext
  readonly #deps: SubnetClaimantDeps
  readonly #chooser: SubnetChooser
  readonly #timer: Timer
  readonly #claims = new Map<Family, OwnClaim>()
  /**
   * When this node began to wait for its turn to choose a subnet, by address family. A node has to wait if other nodes
   * are about to take the last free subnets.
   */
  readonly #awaitingTurnSince = new Map<Family, Millis>()
  /**
   * Other nodes vote to settle a dispute over our subnet. This records since when we have been behind in the vote, by
   * address family.
   */
  readonly #losingVoteSince = new Map<Family, Millis>()
  /** The address families in which the operator has withdrawn this node's subnet claim. */
  readonly #withdrawnFamilies = new Set<Family>()
  /** The address families in which the last search found no free subnet. */
  readonly #exhaustedFamilies = new Set<Family>()
  /** How far this host's clock is ahead of most peers' clocks. Timestamps in claims are corrected by this amount. */
  clockAheadMs = 0
  #exclusions: readonly Prefix[] = []
  #rechooseAt: Millis = Number.POSITIVE_INFINITY

  constructor(context: AgentContext, deps: SubnetClaimantDeps, restored: readonly SubnetClaim[]) {
    this.#context = context
    this.#deps = deps
    this.#chooser = new SubnetChooser(context, deps)
    for (const claim of restored) {
      const isOurs = context.config.pools.some((pool) => isSubnetOfPool(pool, claim.prefix))
      if (isOurs) this.#setClaim(claim)
    }
    this.#timer = context.createTimer('claim', () => context.wake('claims'))
  }

  get claims(): SubnetClaim[] {
    return [...this.#claims.values()]
      .map(({ claim }) => claim)
      .sort((a, b) => a.prefix.family - b.prefix.family)
  }

  get confirmedClaims(): SubnetClaim[] {
    return this.claims.filter(({ state }) => state === 'confirmed')
  }

  get exclusions(): readonly Prefix[] {
    return this.#exclusions
  }

  get hasSubnetInEveryPool(): boolean {
    return this.confirmedClaims.length === this.#context.config.pools.length
  }

  /** True if a change of these prefixes may affect this node's claims. */
  isAffectedBy(prefixes: readonly Prefix[]): boolean {
    if (!this.hasSubnetInEveryPool) return true
    return this.claims.some((claim) => prefixes.some((each) => overlaps(claim.prefix, each)))
  }

  get #dueAt(): Millis {
    // If this node is scheduled to choose a different subnet, ignore the confirmation deadlines below. No claim is
    // confirmed before `#rechooseAt`.
    if (Number.isFinite(this.#rechooseAt)) return this.#rechooseAt
    let next = Number.POSITIVE_INFINITY
    if (!this.#deps.store.isStored) return next
    for (const { claim, confirmAt } of this.#claims.values()) {
      if (claim.state === 'tentative') next = Math.min(next, confirmAt)
    }
    return next
  }

  /**
   * Recomputes this node's exclusions: the address ranges that it asks other nodes not to claim.
   *
   * The exclusions include `reserved`, such as the range for service addresses. As a last resort, this node may still
   * claim a subnet in a reserved range itself.
   */
  updateExclusions(reserved: readonly Prefix[]): void {
    const context = this.#context
    const exclusions: Prefix[] = []
    for (const pool of context.config.pools) {
      const held = this.confirmedClaims.map(({ prefix }) => prefix)
      const found = subnetsOverlappingHostNetworks(
        pool,
        [...this.#deps.localNetworks(pool.prefix), ...reserved],
        held,
      )
      exclusions.push(...found)
    }
    context.wake('claims')
    // Publish only as many excluded ranges as fit in this node's record. Our own choice of subnet still respects the
    // full list.
    const announced = exclusions.slice(0, recordLimits.exclusions)
    const prefixes = announced.map(({ text }) => text)
    if (prefixes.join() === this.#exclusions.map(({ text }) => text).join()) return
    this.#exclusions = announced
    context.note({ code: 'excluded', prefixes })
    context.wake('record')
  }

  /**
   * Claims our subnets again if the cluster has released them, for example after evicting this node by mistake. Skips
   * any subnet that another node has taken since.
   */
  renewFreedClaims(): void {
    for (const own of this.#claims.values()) {
      if (this.#isFreedAndUnclaimed(own.claim)) this.#renewClaim(own)
    }
  }

  /**
   * Marks a claim as used when the first address of its subnet is granted. The mark is published, because a used claim
   * beats an unused one in a conflict.
   */
  markUsed({ family, text }: Prefix): void {
    const own = this.#claims.get(family)
    if (!own || own.claim.used || own.claim.prefix.text !== text) return
    this.#claims.set(family, { ...own, claim: { ...own.claim, used: true } })
    this.#context.wake('record')
  }

  /** Returns a free subnet of each pool for a joining node, skipping those already `offered` to other joining nodes. */
  findSubnetsToOffer(offered: readonly Prefix[]): Prefix[] {
    return this.#chooser.findSubnetsToOffer([
      ...offered,
      ...this.claims.map(({ prefix }) => prefix),
    ])
  }

  handleSubnetOffer(subnets: readonly Prefix[]): void {
    this.#chooser.rememberOffer(subnets)
  }

  /**
   * Called when every live node has reported the same set of records as this node, and so has seen its claims. Claims
   * without a rival can then be confirmed immediately.
   */
  handleClusterAgreement(): void {
    const { now, config } = this.#context
    const { records, ownership } = this.#deps.cluster
    for (const { prefix } of records.record(config.self)?.claims ?? []) {
      const own = this.#claims.get(prefix.family)
      if (own?.claim.prefix.text !== prefix.text || ownership.rankedClaims(prefix).length > 1)
        continue
      this.#claims.set(prefix.family, { ...own, confirmAt: now, isSeenAndUnopposed: true })
      this.#context.wake('claims')
    }
  }

  /** Withdraws a claim. The node claims no replacement until `resume` is called. */
  withdrawClaim({ family, text }: Prefix): void {
    this.#claims.delete(family)
    this.#withdrawnFamilies.add(family)
    this.#context.note({ code: 'claim-given-up', prefix: text })
  }

  resume(): void {
    this.#withdrawnFamilies.clear()
    this.#context.wake('claims')
  }

  clearClaims(): void {
    this.#claims.clear()
    this.#rechooseAt = Number.POSITIVE_INFINITY
  }

  /**
   * Advances this node's subnet claim in each pool:
   * - If there is no claim, makes one.
   * - If the claim has lost, replaces it.
   * - If the claim's waiting time is over, confirms it.
   *
   * `cluster.ownership` must already include this node's published claims.
   */
  advanceClaims(): void {
    const context = this.#context
    const isDue = this.#rechooseAt <= context.now
    if (isDue) this.#rechooseAt = Number.POSITIVE_INFINITY
    for (const pool of context.config.pools) {
      if (this.#advanceClaimInPool(pool, isDue)) context.wake('record', 'subnets')
      this.#reportPoolProblems(pool)
    }
    this.#timer.dueAt(this.#dueAt)
  }

  #advanceClaimInPool(pool: Pool, isRechooseDue: boolean): boolean {
    const { family } = pool.prefix
    const own = this.#claims.get(family)
    if (!own && (this.#withdrawnFamilies.has(family) || this.#deps.inventory.isAwaitingFirstList))
      return false
    if (!own) {
      // If the last search found no free subnet, wait briefly before searching again. Searching a full pool is slow,
      // so a burst of changes in the cluster should trigger only one search.
      if (this.#exhaustedFamilies.has(family) && !isRechooseDue) return this.#rechooseSoon()
      return this.#claimFreeSubnet(pool)
    }
    const { claim } = own
    const { cluster, trust, store } = this.#deps
    const pinned = trust.ownPinnedSubnet(family)
    // This node's certificate assigns (pins) it a different subnet. Switch to that one, because other nodes accept no
    // other claim from this node.
    if (pinned && pinned.text !== claim.prefix.text) {
      this.#claimFreeSubnet(pool)
      return true
    }
    if (this.#isFreedAndUnclaimed(claim)) return this.#renewClaim(own)
    const winner = cluster.holder(claim.prefix)?.origin
    const isLost = winner !== undefined && winner !== this.#context.config.self
    if (isLost && claim.state === 'confirmed') {
      if (this.#shouldAwaitMoreVotes(claim.prefix)) return false
      const name = cluster.records.nameOf(winner)
      this.#context.note({ code: 'claim-lost', prefix: claim.prefix.text, winner, name })
      this.#claimFreeSubnet(pool)
      return true
    }
    this.#losingVoteSince.delete(family)
    if (claim.state === 'confirmed') return false
    if (isLost || this.#chooser.isExcluded(pool, claim.prefix)) {
      if (isRechooseDue) return this.#claimFreeSubnet(pool)
      // We are about to choose another subnet. Reset this claim's timer, so that it cannot be confirmed in the
      // meantime.
      this.#setClaim(claim)
      return this.#rechooseSoon()
    }
    if (this.#context.now < own.confirmAt || !store.isStored) return false
    return !own.isSeenAndUnopposed && this.#postponeConfirmation(pool, own)
      ? false
      : this.#confirm(own)
  }

  /**
   * True if we should keep a disputed subnet a little longer. We are losing the vote on who owns it, but more votes
   * may arrive.
   */
  #shouldAwaitMoreVotes(prefix: Prefix): boolean {
    const { now, config } = this.#context
    const standings = this.#deps.cluster.ownership.rankedClaims(prefix)
    const own = standings.find(({ origin }) => origin === config.self)
    if (own?.lostBy !== 'witnesses') return false
    const untilMs = (this.#losingVoteSince.get(prefix.family) ?? now) + voteWaitMs
    this.#losingVoteSince.set(prefix.family, untilMs - voteWaitMs)
    if (untilMs > now) this.#rechooseAt = Math.min(this.#rechooseAt, untilMs)
    return untilMs > now
  }

  #rechooseSoon(): false {
    this.#rechooseAt = Math.min(this.#rechooseAt, this.#context.now + rechooseDelayMs)
    return false
  }

  #claimFreeSubnet(pool: Pool): boolean {
    const { family } = pool.prefix
    const had = this.#claims.delete(family)
    const rank = this.#countSubnetsToSkip(pool)
    const prefix = this.#chooser.choose(pool, rank)
    if (!prefix) {
      this.#handleNoSubnetFound(pool, rank)
      return had
    }
    this.#exhaustedFamilies.delete(family)
    this.#awaitingTurnSince.delete(family)
    const fence = this.#deps.cluster.records.fenceOf(prefix)
    this.#setClaim({ prefix, fence, state: 'tentative', used: false, confirmedAtMs: 0 })
    this.#context.note({ code: 'claim-tentative', prefix: prefix.text, fence })
    return true
  }

  /**
   * Returns how many free subnets to leave for other nodes that are choosing at the same time. The first node takes
   * the first free subnet, the second node the next, and so on. After `settleMs`, we stop leaving any.
   */
  #countSubnetsToSkip(pool: Pool): number {
    const { now, config } = this.#context
    const waitedMs = now - (this.#awaitingTurnSince.get(pool.prefix.family) ?? now)
    if (waitedMs >= config.timing.settleMs) return 0
    return positionAmongLosers(
      this.#deps.cluster.ownership.tentativeLosersIn(pool.prefix),
      config.self,
    )
  }

  /**
   * Called when this node found no subnet to claim. The pool may not be full, because the search skipped the first
   * `skipCount` free subnets to leave them for other nodes. Retries soon if any subnet is free, and otherwise marks the
   * pool as full.
   */
  #handleNoSubnetFound(pool: Pool, skipCount: number): void {
    const { family } = pool.prefix
    if (skipCount > 0 && this.#chooser.findFree(pool, 0)) {
      this.#rechooseSoon()
      if (!this.#awaitingTurnSince.has(family))
        this.#awaitingTurnSince.set(family, this.#context.now)
      return
    }
    this.#awaitingTurnSince.delete(family)
    this.#exhaustedFamilies.add(family)
  }

  /**
   * Stores `claim` as this node's subnet claim for its address family, and restarts the wait before the claim may be
   * confirmed.
   */
  #setClaim(claim: SubnetClaim): void {
    const { now, config } = this.#context
    const { settleMs } = config.timing
    const confirmAtLatest = now + settleMs * settleMultiplierMax
    const isAlone = config.isFounder && !this.#deps.cluster.records.knowsOtherThan(config.self)
    const wait = isAlone
      ? { confirmAt: now, isSeenAndUnopposed: true as const }
      : { confirmAt: now + settleMs }
    this.#claims.set(claim.prefix.family, { claim, confirmAtLatest, ...wait })
  }

  /**
   * Postpones confirming our claim if rival claims may arrive late, because other nodes are racing for subnets or this
   * host is starved of CPU. Returns true if confirmation was postponed.
   */
  #postponeConfirmation(pool: Pool, own: OwnClaim): boolean {
    const { now, config } = this.#context
    const isStarved = now - own.confirmAt > timerLatenessMsMax
    const isRacing = this.#deps.cluster.ownership.tentativeLosersIn(pool.prefix).length > 0
    if (!(isStarved || isRacing) || now >= own.confirmAtLatest) return false
    const confirmAt = Math.min(now + config.timing.settleMs / 2, own.confirmAtLatest)
    this.#claims.set(pool.prefix.family, { ...own, confirmAt })
    return true
  }

  #confirm({ claim }: OwnClaim): true {
    const { now, startedAt } = this.#context
    this.#setClaim({ ...claim, state: 'confirmed', confirmedAtMs: this.#wallMs })
    const { text: prefix } = claim.prefix
    this.#context.note({ code: 'claim-confirmed', prefix, afterMs: now - startedAt })
    return true
  }

  get #wallMs(): number {
    return Math.max(0, Math.round(this.#context.wallMs - this.clockAheadMs))
  }

  /**
   * True if the cluster has released our prefix, but nobody else has claimed it yet. This happens when a node comes
   * back soon after being evicted.
   */
  #isFreedAndUnclaimed({ fence, prefix }: SubnetClaim): boolean {
    const { records, ownership } = this.#deps.cluster
    if (fence >= records.fenceOf(prefix)) return false
    const { self } = this.#context.config
    const holder = ownership.holder(prefix)?.origin ?? self
    return holder === self && ownership.claimants(prefix.text).every((origin) => origin === self)
  }

  /**
   * Claims our prefix again after the cluster has released it. The renewed claim counts as new, so it loses to any
   * node that took the prefix in the meantime.
   */
  #renewClaim(own: OwnClaim): true {
    const fence = this.#deps.cluster.records.fenceOf(own.claim.prefix)
    const confirmedAtMs = own.claim.state === 'confirmed' ? this.#wallMs : 0
    const claim = { ...own.claim, fence, confirmedAtMs }
    this.#claims.set(claim.prefix.family, { ...own, claim })
    return true
  }

  #reportPoolProblems(pool: Pool): void {
    const { family } = pool.prefix
    const chosen = this.#claims.get(family)?.claim.prefix
    const names = chosen ? this.#chooser.namesOfExcludingNodes(pool, chosen) : []
    const shown = names.slice(0, 3).join(', ') + (names.length > 3 ? ' …' : '')
    const isCovered = excludedFractionOfPool(this.#exclusions, pool) >= 1
    const other = this.#context.config.pools.find(({ prefix }) => prefix.family !== family)
    this.#context.reportProblems(
      `claim/${family}`,
      isCovered && { code: 'exclusions-too-broad', pool: formatPool(pool) },
      !isCovered &&
        this.#exhaustedFamilies.has(family) && {
          code: 'pool-full',
          pool: formatPool(pool),
          wider: widenPoolByOneBit(pool.prefix)?.text ?? '',
          prefixLength: pool.subnetLength,
          ...(other && { other: { pool: other.prefix.text, prefixLength: other.subnetLength } }),
        },
      chosen &&
        names.length > 0 && { code: 'exclusions-overridden', prefix: chosen.text, names: shown },
    )
  }
}
