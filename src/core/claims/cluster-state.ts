/**
 * Works out from all nodes' records who owns each subnet, each individual address, and each extra prefix (one that a
 * node announces besides its subnets).
 */

import type { TrustStore } from '../admission/trust-store.ts'
import type { Address } from '../ip/address.ts'
import { addressesIn } from '../ip/address-list.ts'
import { isSubnetOfPool } from '../ip/pool.ts'
import {
  containsAddress,
  type Prefix,
  prefix as prefixOf,
  singleAddressPrefix,
} from '../ip/prefix.ts'
import type { ConnectedPeers } from '../records/connected-peers.ts'
import {
  hasSameUnderlay,
  type NodeId,
  type NodeRecord,
  recordUnlessTombstone,
  type SignedEntry,
  type SubnetClaim,
} from '../records/record.ts'
import type { EntrySender, RecordChange, RecordMap } from '../records/record-map.ts'
import type { AgentContext } from '../step/agent-context.ts'
import { kernelRequestBatchSize } from '../step/batched-work-queue.ts'
import type { Timer } from '../step/timer.ts'
import { AddressOwnerIndex } from './address-owner-index.ts'
import type { PrefixOwnerLookup } from './announced-prefix.ts'
import { type AnnouncedPrefix, AnnouncersByPrefix } from './announcers-by-prefix.ts'
import { type ContestedClaim, OwnershipTracker } from './ownership-tracker.ts'
import { OwnershipVotes } from './ownership-votes.ts'
import { type ClaimWithOwner, PrefixOwnership, type ResolvedClaim } from './prefix-ownership.ts'

/** Minimum interval between periodic checks of who wins each prefix that several nodes claim. */
const contestCheckIntervalMs = 1_000

/** The nodes that a prefix could be routed to, according to the nodes' records. */
export interface PrefixRoutingInfo {
  readonly prefix: Prefix
  /** The winning claim, which may be this node's own. */
  readonly winner: ResolvedClaim | undefined
  /** The nodes that announce this prefix as an extra route, rather than claim it as their subnet, in ascending order. */
  readonly announcers: readonly NodeId[]
  /**
   * If `prefix` is the address of a container that remains in its node's former subnet, returns the node to route that
   * address to.
   */
  keptAddressOwner(policy: {
    readonly self: NodeId
    isGone(node: NodeId): boolean
  }): NodeId | undefined
  readonly ownerLookup: PrefixOwnerLookup
  record(origin: NodeId): NodeRecord | undefined
}

export class ClusterState implements PrefixOwnerLookup {
  readonly records: RecordMap
  readonly ownership: PrefixOwnership
  readonly holderTracker: OwnershipTracker
  readonly keptAddressOwners: AddressOwnerIndex
  readonly #announcers = new AnnouncersByPrefix()
  readonly #votes = new OwnershipVotes()
  readonly #context: AgentContext
  readonly #trust: TrustStore
  readonly #peers: ConnectedPeers
  readonly #contestTimer: Timer
  readonly #innerReviewTimer: Timer
  /** Prefixes that may belong to a different node than at the last call of `flush`. */
  readonly #prefixesToReview = new Map<string, Prefix>()
  /** For each of `#prefixesToReview` that a peer's entry has affected, that peer. */
  readonly #sendersByPrefix = new Map<string, NodeId>()
  /** Prefixes whose route must be re-evaluated in the next `flush`, although no node's claim to them has changed. */
  readonly #prefixesToReroute = new Map<string, Prefix>()
  /** When `recheckContestedPrefixes` last re-evaluated the contested prefixes. */
  #contestsCheckedAt = Number.NEGATIVE_INFINITY

  constructor(
    context: AgentContext,
    records: RecordMap,
    trust: TrustStore,
    peers: ConnectedPeers,
    isEvictionPending: (node: NodeId) => boolean,
  ) {
    const { config } = context
    this.#context = context
    this.#trust = trust
    this.#peers = peers
    this.records = records
    const rules = {
      isPoolSubnet: (prefix: Prefix) => config.pools.some((pool) => isSubnetOfPool(pool, prefix)),
      fenceOf: (prefix: Prefix) => records.fenceOf(prefix),
      isPinned: ({ origin, claim }: ClaimWithOwner) =>
        context.requiresCertificates && trust.assigneeOf(claim.prefix) === origin,
    }
    this.keptAddressOwners = new AddressOwnerIndex(rules.isPoolSubnet)
    this.ownership = new PrefixOwnership({
      ...rules,
      isProtected: (owned) => this.holderTracker.isProtected(owned, context.now),
      countVotes: ({ origin, claim }) => this.#votes.countVotes(claim.prefix, origin),
    })
    this.holderTracker = new OwnershipTracker(config.self, config.timing.tenureMs, {
      ownership: this.ownership,
      votes: this.#votes,
      rules,
      hasDepartedSinceClaim: ({ origin, claim }) => records.hasLeftSinceClaim(origin, claim),
      isEvictionPending,
    })
    this.#contestTimer = context.createTimer('contest', () =>
      this.reevaluateHolders(this.holderTracker.contestedPrefixes),
    )
    this.#innerReviewTimer = context.createTimer('inner-prefixes', () =>
      context.wake('cluster', 'host'),
    )
  }

  /** False while a change has yet to reach the routes of some announced prefixes. */
  get isSettled(): boolean {
    return !this.#announcers.hasInnerPrefixesToReview
  }

  /**
   * Updates the ownership indexes after a node's record has changed. Must be called for every such change, and at no
   * other time.
   */
  handleRecordChange({ node, before, after, fences, sender }: RecordChange): void {
    this.reevaluateHolders(fences, sender)
    if (before === after) return
    const oldRecord = recordUnlessTombstone(before)
    const newRecord = recordUnlessTombstone(after)
    const { config, now } = this.#context
    if (this.#context.requiresCertificates)
      this.reevaluateHolders(this.#trust.updatePins(node, certificateIn(after)), sender)
    if (!newRecord) this.holderTracker.forget(node)
    else if (!oldRecord && node !== config.self) this.holderTracker.recordFirstSeen(node, now)
    const published = { before: oldRecord?.witnessed ?? [], after: newRecord?.witnessed ?? [] }
    if (published.before.length + published.after.length > 0) {
      const witnessed = this.#votes.update(node, published)
      this.reevaluateHolders(
        witnessed.filter((each) => this.ownership.isClaimed(each)),
        sender,
      )
    }
    // If the node's name, addresses or tunnel settings have changed, re-evaluate all of its prefixes, not just the
    // changed prefixes.
    const hasNameOrUnderlayChanged =
      !oldRecord ||
      !newRecord ||
      oldRecord.name !== newRecord.name ||
      !hasSameUnderlay(oldRecord, newRecord)
    if (hasNameOrUnderlayChanged || !areSameClaims(oldRecord.claims, newRecord.claims)) {
      const claims = { before: oldRecord?.claims ?? [], after: newRecord?.claims ?? [] }
      this.#queueForReview(this.ownership.update(node, claims), sender)
    }
    if (hasNameOrUnderlayChanged || !areSamePrefixes(oldRecord.extras, newRecord.extras)) {
      const extras = { before: oldRecord?.extras ?? [], after: newRecord?.extras ?? [] }
      this.#announcers.update(node, extras)
      this.scheduleRouteReview([...extras.before, ...extras.after])
    }
    if (hasKeptOrAwardedAddresses(before) || hasKeptOrAwardedAddresses(after)) {
      this.scheduleRouteReview(
        this.keptAddressOwners.update(node, after?.body).map(singleAddressPrefix),
      )
    }
    if (hasNameOrUnderlayChanged) this.scheduleRouteReview(keptAddressPrefixes(newRecord))
  }

  /**
   * Re-evaluates who holds the prefixes. The holder can change even if no record does: when a deadline passes, or when
   * the operator issues a certificate or revocation.
   */
  reevaluateHolders(prefixes: Iterable<Prefix>, sender?: EntrySender): void {
    this.#queueForReview(this.ownership.reevaluate(prefixes), sender)
  }

  /**
   * Re-evaluates the prefixes that several nodes claim. Time alone can change the winner, because a long-standing
   * holder's protection against rival claims expires. Runs at most once per `contestCheckIntervalMs`, since many
   * protections may expire close together.
   */
  recheckContestedPrefixes(): void {
    const { now } = this.#context
    const { contestedPrefixes } = this.holderTracker
    if (contestedPrefixes.length === 0 || now < this.#contestsCheckedAt + contestCheckIntervalMs)
      return
    this.#contestsCheckedAt = now
    this.reevaluateHolders(contestedPrefixes)
  }

  holder(prefix: Prefix): ResolvedClaim | undefined {
    return this.ownership.holder(prefix)
  }

  /** Returns the pool subnet that contains the address, or undefined if the address is outside the pools. */
  subnetOf(address: Address): Prefix | undefined {
    const pool = this.#context.config.pools.find((each) => containsAddress(each.prefix, address))
    return pool && prefixOf(address.family, address.value, pool.subnetLength)
  }

  /**
   * Returns the node to which packets for the address are routed. `holder` is the node that holds the address's subnet.
   */
  ownerOf(
    address: Address,
    holder: NodeId | undefined,
    isGone: (node: NodeId) => boolean,
  ): NodeId | undefined {
    if (this.keptAddressOwners.isEmpty) return holder
    const isHolderGone = holder !== undefined && isGone(holder)
    const { self } = this.#context.config
    return (
      this.keptAddressOwners.resolveOwner(
        singleAddressPrefix(address),
        holder,
        self,
        isHolderGone,
      ) ?? holder
    )
  }

  /** Returns the announced prefixes that strictly contain `prefix`, with their announcers. */
  enclosingAnnouncements(prefix: Prefix): Iterable<AnnouncedPrefix> {
    return this.#announcers.enclosingAnnouncements(prefix)
  }

  /** Schedules re-evaluation of the routes to these prefixes and to any kept addresses inside them. */
  scheduleRouteReview(prefixes: Iterable<Prefix>): void {
    for (const prefix of prefixes) this.#prefixesToReroute.set(prefix.text, prefix)
    if (this.#prefixesToReroute.size > 0) this.#context.wake('cluster')
  }

  claimsAndAnnouncersOf(prefix: Prefix): PrefixRoutingInfo {
    return {
      ownerLookup: this,
      prefix,
      winner: this.ownership.winner(prefix),
      announcers: this.#announcers.announcersOf(prefix),
      keptAddressOwner: ({ self, isGone }) => {
        const holder = this.holder(prefix)?.origin
        const isHolderGone = holder !== undefined && isGone(holder)
        return this.keptAddressOwners.resolveOwner(prefix, holder, self, isHolderGone)
      },
      record: (node) => this.records.record(node),
    }
  }

  /**
   * Processes all changes since the last call, and returns the prefixes whose routes may change.
   *
   * When several nodes claim a prefix, nodes vote on who holds it. `haveVotesChanged` is true if this node's votes have
   * changed and must be published.
   */
  flush(): { readonly prefixes: readonly Prefix[]; readonly haveVotesChanged: boolean } {
    const { now } = this.#context
    const evaluated = [...this.#prefixesToReview.values()]
    const prefixes = this.#withInnerPrefixes(evaluated)
    this.#prefixesToReview.clear()
    this.#prefixesToReroute.clear()
    if (evaluated.length === 0) return { prefixes, haveVotesChanged: false }
    const { haveVotesChanged, newlyContested, noLongerContested } =
      this.holderTracker.updateHoldersAndVotes(evaluated, now)
    for (const contest of newlyContested) this.#reportContested(contest)
    this.#sendersByPrefix.clear()
    for (const { text } of noLongerContested) this.#context.reportProblems(`contested/${text}`)
    this.#contestTimer.dueAt(this.holderTracker.nextDeadline(now))
    return { prefixes, haveVotesChanged }
  }

  #queueForReview(prefixes: ReadonlyMap<string, Prefix>, sender: EntrySender | undefined): void {
    for (const [text, prefix] of prefixes) {
      this.#prefixesToReview.set(text, prefix)
      if (sender) this.#sendersByPrefix.set(text, sender.peer)
    }
    if (this.#prefixesToReview.size > 0) this.#context.wake('cluster')
  }

  /**
   * Returns the `claimed` prefixes and those to reroute, with the routed prefixes that are nested inside them. A nested
   * prefix's route depends on who owns the enclosing one.
   */
  #withInnerPrefixes(claimed: readonly Prefix[]): Prefix[] {
    const touched = [...claimed, ...this.#prefixesToReroute.values()]
    const announced = claimed.flatMap((prefix) => this.#announcers.overlapping(prefix))
    const kept = touched.flatMap((prefix) =>
      [...this.keptAddressOwners.keptAddressesIn(prefix)].map(({ address }) =>
        singleAddressPrefix(address),
      ),
    )
    const all = [...touched, ...announced, ...kept, ...this.#takeInnerBatch()]
    return [...new Map(all.map((prefix) => [prefix.text, prefix])).values()]
  }

  #takeInnerBatch(): Prefix[] {
    if (this.#innerReviewTimer.isSet) return []
    const batch = this.#announcers.takeInnerPrefixesToReview(kernelRequestBatchSize)
    if (!this.isSettled) this.#innerReviewTimer.dueIn(1)
    return batch
  }

  #reportContested({ prefix, holder, rival }: ContestedClaim): void {
    const sender = this.#sendersByPrefix.get(prefix.text)
    this.#context.reportProblems(`contested/${prefix.text}`, {
      code: 'claim-contested',
      prefix: prefix.text,
      holder,
      name: this.records.nameOf(holder),
      rival,
      rivalName: this.records.nameOf(rival),
      via: this.#peers.addressOf(rival) || (sender ? this.#peers.addressOf(sender) : ''),
    })
  }
}

const certificateIn = (entry: SignedEntry | undefined): Uint8Array | undefined =>
  entry?.body.kind === 'tombstone' ? entry.body.ended.body.certificate : entry?.body.certificate

const hasKeptOrAwardedAddresses = (entry: SignedEntry | undefined): boolean => {
  if (entry?.body.kind === 'tombstone') return entry.body.ended.body.awarded.length > 0
  return entry !== undefined && entry.body.kept.length + entry.body.awarded.length > 0
}

const areSamePrefixes = (a: readonly { text: string }[], b: readonly { text: string }[]): boolean =>
  a.length === b.length && a.every(({ text }, at) => text === b[at]?.text)

const areSameClaims = (a: readonly SubnetClaim[], b: readonly SubnetClaim[]): boolean =>
  a.length === b.length &&
  a.every((claim, at) => {
    const other = b[at]
    return (
      claim.prefix.text === other?.prefix.text &&
      claim.fence === other.fence &&
      claim.state === other.state &&
      claim.used === other.used &&
      claim.confirmedAtMs === other.confirmedAtMs
    )
  })

/** Returns the addresses from the node's former subnets that its containers still use, as /32 or /128 prefixes. */
const keptAddressPrefixes = (record: NodeRecord | undefined): Prefix[] =>
  (record?.kept ?? []).flatMap((list) => [...addressesIn(list)]).map(singleAddressPrefix)
