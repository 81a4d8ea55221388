/** Decides what this node publishes: it adopts the address that a service has, or chooses one, and remembers it for a day. */

import type { Base } from '../../../core/feature-part.ts'
import type { Address } from '../../../core/ip/address.ts'
import type { Pool } from '../../../core/ip/pool.ts'
import type { Prefix } from '../../../core/ip/prefix.ts'
import type { Problem } from '../../../core/note.ts'
import type { Context } from '../../../core/step/context.ts'
import type { Directory } from './directory.ts'
import { keptText, titleOf } from './labels.ts'
import { type AddressClaim, emptyListing, graceSeconds, type Listing, linesOf } from './listing.ts'
import type { OwnContainer } from './own-containers.ts'
import type { Ranges } from './ranges.ts'

const keptSeconds = 24 * 3_600

export interface ListingWorld {
  readonly base: Base
  readonly directory: Directory
  readonly ranges: Ranges
  /** Brings the directory up to date. */
  settle(): void
  /** The subnets that have service addresses. */
  inUse(): Prefix[]
}

export class OwnListings {
  readonly #context: Context
  readonly #world: ListingWorld
  #listings: Map<string, Listing>

  constructor(context: Context, world: ListingWorld) {
    this.#context = context
    this.#world = world
    const stored = world.directory.listingsOf(context.config.self)
    this.#listings = new Map(stored.map((listing) => [listing.service, listing]))
  }

  /** Listings without containers come last, so a full record drops them first. */
  get all(): Listing[] {
    const rank = ({ containers, until, forgets }: Listing) =>
      containers.length > 0 ? 0 : 1 / (forgets > 0 ? Number.MAX_SAFE_INTEGER : until)
    return [...this.#listings.values()].sort((a, b) => rank(a) - rank(b))
  }

  has(service: string): boolean {
    return this.#listings.has(service)
  }

  /** Remembers the addresses of a node that has left. */
  inherit({ service, claims, until }: Listing): void {
    if (!this.has(service) && claims.length > 0)
      this.#listings.set(service, { ...emptyListing(service), claims, until })
  }

  forget(service: string): void {
    const listings = this.#world.directory.get(service)?.listings ?? []
    const forgets = Math.max(0, ...listings.map(([, { until }]) => until))
    this.#listings.set(service, { ...emptyListing(service), forgets })
  }

  update(
    containers: readonly OwnContainer[],
    lanOf: (service: string) => Pick<Listing, 'lan' | 'requests'>,
  ): Problem[] {
    const byService = Map.groupBy(containers, ({ service }) => service)
    const before = this.#listings
    this.#listings = new Map()
    for (const service of new Set([...before.keys(), ...byService.keys()])) {
      const old = before.get(service) ?? emptyListing(service)
      const own = byService.get(service)
      const listing = own
        ? { ...old, containers: own, ...lanOf(service), until: 0 }
        : this.#idle(old)
      if (listing) this.#listings.set(service, listing)
    }
    // Whether a service has containers decides which of its claims count.
    this.#settle()
    const chosen = new Set<string>()
    for (const [service, listing] of this.#listings) {
      if (listing.containers.length + listing.until === 0) continue
      const claims = this.#context.config.pools.flatMap(
        (pool) => this.#claimOf(listing, { pool, own: byService.get(service), chosen }) ?? [],
      )
      this.#listings.set(service, { ...listing, claims })
    }
    this.#settle()
    return this.#context.isInSync ? containers.flatMap((each) => this.#problemsOf(each)) : []
  }

  #idle(old: Listing): Listing | undefined {
    const now = this.#seconds
    const { service, forgets } = old
    const hadContainers = old.containers.length > 0
    if (!hadContainers && old.claims.length === 0)
      return forgets > now && forgets < now + 2 * keptSeconds ? old : undefined
    const { directory } = this.#world
    // Above what the operator has forgotten, and within a day also if the clock was set back.
    const fresh = Math.max(now + keptSeconds, directory.forgetsOf(service) + 1)
    const until =
      hadContainers || old.until === 0 || old.until > fresh + graceSeconds ? fresh : old.until
    const isServed = directory.get(service)?.listings.some(([, each]) => each.containers.length > 0)
    const isOver = until <= now || until <= directory.forgetsOf(service)
    const isInGrace = this.#isInGrace(until)
    // Afterwards, a node leaves the address to those that still have containers.
    if (isOver || (isServed && !isInGrace)) return undefined
    return { ...old, containers: [], lan: [], requests: isInGrace ? old.requests : [], until }
  }

  #claimOf(
    { service, claims }: Listing,
    { pool, own, chosen }: { pool: Pool; own: OwnContainer[] | undefined; chosen: Set<string> },
  ): AddressClaim | undefined {
    const { directory, ranges, inUse } = this.#world
    const isHere = ({ family }: Address) => family === pool.prefix.family
    const old = claims.find(({ address }) => isHere(address))
    const present = directory.get(service)?.claims.find(({ address }) => isHere(address))
    const pinned = own?.flatMap(({ labels }) => labels.pinned).find(isHere)
    if (!this.#context.isInSync) return old
    if (pinned) {
      const same = [present, old].find((claim) => claim?.address.text === pinned.text)
      // Later than its rivals, whatever their clocks say.
      const rivals = [...directory.claimsOn(pinned), ...(present ? [present] : [])]
      const since = same?.since ?? Math.max(this.#seconds, ...rivals.map((each) => each.since + 1))
      return { address: pinned, since, isPinned: !this.#mustWait(service, pinned) }
    }
    if (present || !own)
      return present ? { address: present.address, since: present.since, isPinned: false } : old
    const isTaken = (each: Address) => chosen.has(each.text) || directory.claimsOn(each).length > 0
    const address = ranges.choose(pool, service, { inUse: inUse(), isTaken })
    if (address) chosen.add(address.text)
    return address && { address, since: this.#seconds, isPinned: false }
  }

  /**
   * A pinned claim takes the address from a service without containers, so that a renamed service keeps it. One that the
   * owner has already refused must not do that while the owner's container is replaced.
   */
  #mustWait(service: string, address: Address): boolean {
    const { directory } = this.#world
    const owner = directory.ownerOf(address) ?? service
    if (owner === service) return false
    if (directory.claimsOn(address).some((each) => each.service === owner && each.hasContainers))
      return true
    const own = (directory.get(service)?.listings ?? [])
      .flatMap(([, { claims }]) => claims)
      .filter((claim) => claim.address.text === address.text)
    const wasRefused = own.length > 0 && own.every(({ isPinned }) => !isPinned)
    return wasRefused && this.#isBeingReplaced(owner)
  }

  #isBeingReplaced(service: string): boolean {
    const listings = this.#world.directory.get(service)?.listings.map(([, each]) => each) ?? []
    return (
      listings.every(({ containers }) => containers.length === 0) &&
      listings.some(({ until }) => this.#isInGrace(until))
    )
  }

  #isInGrace(until: number): boolean {
    return until >= this.#seconds + keptSeconds - graceSeconds
  }

  #problemsOf({ name: container, service, labels }: OwnContainer): Problem[] {
    const { directory, ranges, base } = this.#world
    const { claims = [] } = directory.get(service) ?? {}
    return this.#context.config.pools.flatMap(({ prefix: pool }): Problem | [] => {
      const present = claims.find(({ address }) => address.family === pool.family)?.address
      const pinned = labels.pinned.find(({ family }) => family === pool.family)
      if (present && (pinned ?? present).text === present.text) return []
      const subnet = pinned && base.cluster.subnetOf(pinned)
      const [holder, owner] = [
        subnet && ranges.holderOf(subnet),
        pinned && directory.ownerOf(pinned),
      ]
      const cause = !pinned
        ? `${pool.text} has no subnet left that no host uses`
        : holder !== undefined
          ? `it lies in the subnet of ${holder}`
          : owner === undefined || owner === service
            ? `an older container of that service asks for ${present?.text}`
            : this.#isBeingReplaced(owner)
              ? keptText(owner)
              : `the service ${titleOf(owner)} has it`
      const asked = pinned?.text ?? 'auto'
      return { code: 'service-address-refused', container, service: titleOf(service), asked, cause }
    })
  }

  #settle(): void {
    this.#world.directory.update(this.#context.config.self, linesOf(this.all).join('\n'))
    this.#world.settle()
  }

  get #seconds(): number {
    return Math.floor(this.#context.wallMs / 1_000)
  }
}
