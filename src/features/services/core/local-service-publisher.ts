/**
 * Decides what this node publishes about each service. The node adopts the service's existing address or chooses a new
 * one. It remembers the address for a day after the service's last container is gone.
 */

import type { Base } from '../../../core/agent/feature-state-machine.ts'
import type { Address } from '../../../core/ip/address.ts'
import type { Pool } from '../../../core/ip/pool.ts'
import type { Prefix } from '../../../core/ip/prefix.ts'
import type { PublishedContainerList } from '../../../core/lists/published-container-list.ts'
import type { AgentContext } from '../../../core/step/agent-context.ts'
import { diffByIdentity } from '../../../core/step/diff-by-identity.ts'
import { isDeepEqual } from '../../../core/step/equal.ts'
import { fastFlatMap } from '../../../core/step/memoized.ts'
import type { Millis } from '../../../core/step/rng.ts'
import type { Problem } from '../../../core/vocabulary/note.ts'
import type { ServiceDirectory } from './directory.ts'
import { explainWhyAddressIsReserved, serviceDisplayName } from './labels.ts'
import {
  emptyServiceListing,
  type ServiceAddressClaim,
  type ServiceListing,
  serializeServiceListing,
  serviceRestartGraceSeconds,
} from './listing.ts'
import type { LocalServiceContainer } from './local-service-containers.ts'
import type { ServiceAddressRanges } from './service-address-ranges.ts'

const retentionSeconds = 24 * 3_600
/** How many stopped services each node remembers, so that they can keep their addresses. */
const maxEmptyServices = 100

export interface LocalServicePublisherDeps {
  readonly base: Base
  readonly directory: ServiceDirectory
  readonly list: PublishedContainerList
  readonly ranges: ServiceAddressRanges
  /** Brings the service directory up to date, by re-evaluating the services that have changed. */
  refreshDirectory(): void
  /** Returns the subnets that contain at least one service's address. */
  subnetsInUse(): Prefix[]
}

type LanFieldsLookup = (service: string) => Pick<ServiceListing, 'lan' | 'requests'>

export class LocalServicePublisher {
  /** This host's containers by service id, oldest first. */
  readonly containersByService = new Map<string, readonly LocalServiceContainer[]>()
  readonly #context: AgentContext
  readonly #deps: LocalServicePublisherDeps
  readonly #listings: Map<string, ServiceListing>
  /** The services whose published state the next update must recompute. */
  readonly #staleServices = new Set<string>()
  /**
   * The services that have LAN addresses. Their published state depends on what happens on the LAN, so every update
   * recomputes it, even if the service is not in `#staleServices`.
   */
  readonly #servicesOnLan = new Set<string>()
  readonly #problems = new Map<string, readonly Problem[]>()
  #containers: readonly LocalServiceContainer[] = []
  #isChanged = false
  /**
   * The recent peak in the number of running services on this host. The host remembers stopped services only while
   * running and stopped services together stay within this peak plus `maxEmptyServices`.
   */
  #peak: { readonly services: number; readonly at: Millis }

  constructor(context: AgentContext, deps: LocalServicePublisherDeps) {
    this.#context = context
    this.#deps = deps
    const stored = deps.directory.listingsOf(context.config.self)
    this.#listings = new Map(stored.map((listing) => [listing.service, listing]))
    const served = stored.filter(({ containers }) => containers.length > 0).length
    this.#peak = { services: Math.max(served, stored.length - maxEmptyServices), at: context.now }
    this.markAllStale()
  }

  has(service: string): boolean {
    return this.#listings.has(service)
  }

  /**
   * Marks the given services for recomputation in the next `update`. Returns true if this node publishes any of them.
   */
  markStale(services: readonly string[]): boolean {
    const own = services.filter((service) => this.has(service))
    for (const service of own) this.#staleServices.add(service)
    return own.length > 0
  }

  markAllStale(): void {
    this.markStale([...this.#listings.keys()])
  }

  /** Takes over a service's addresses from a node that has left, so that they are not forgotten. */
  inherit({ service, claims, expiresAt }: ServiceListing): void {
    if (!this.has(service) && claims.length > 0)
      this.#set({ ...emptyServiceListing(service), claims, expiresAt })
  }

  forget(service: string): void {
    const listings = this.#deps.directory.get(service)?.listings ?? []
    const forgetCutoff = Math.max(0, ...listings.map(([, { expiresAt }]) => expiresAt))
    this.#set({ ...emptyServiceListing(service), forgetCutoff })
  }

  /**
   * Recomputes what this node publishes about its services. A service is recomputed only if its containers have
   * changed, or if `markStale` was called for it.
   */
  update(
    containers: readonly LocalServiceContainer[],
    lanFieldsOf: LanFieldsLookup,
  ): { reviewed: string[]; refusals: Problem[] } {
    const { containersByService } = this
    this.#regroupContainers(containers)
    for (const service of new Set([...this.#staleServices, ...this.#servicesOnLan])) {
      const own = containersByService.get(service)
      const old = this.#listings.get(service)
      this.#servicesOnLan.delete(service)
      if (own) this.#updateActiveListing(old ?? emptyServiceListing(service), own, lanFieldsOf)
      else if (old) this.#updateEmptyListing(old)
    }
    this.#forgetOldest(containersByService.size)
    // Update the service directory before choosing addresses. If several services claim one address, the winner
    // depends on which of them currently have containers.
    this.#flushToDirectory()
    const chosen = new Set<string>()
    for (const service of this.#staleServices) {
      const listing = this.#listings.get(service)
      if (!listing || listing.containers.length + listing.expiresAt === 0) continue
      const claims = this.#context.config.pools.flatMap(
        (pool) =>
          this.#chooseClaim(listing, { pool, own: containersByService.get(service), chosen }) ?? [],
      )
      if (!isDeepEqual(claims, listing.claims)) this.#set({ ...listing, claims })
    }
    this.#flushToDirectory()
    for (const service of this.#staleServices) {
      const problems =
        containersByService.get(service)?.flatMap((each) => this.#problemsOf(each)) ?? []
      if (problems.length > 0) this.#problems.set(service, problems)
      else this.#problems.delete(service)
    }
    const reviewed = [...this.#staleServices]
    this.#staleServices.clear()
    const refusals = this.#deps.base.lists.isInSync ? [...this.#problems.values()].flat() : []
    return { reviewed, refusals }
  }

  #regroupContainers(containers: readonly LocalServiceContainer[]): void {
    const { added, removed } = diffByIdentity(this.#containers, containers)
    const changed = new Set([...added, ...removed].map(({ service }) => service))
    this.#containers = containers
    if (changed.size === 0) return
    const concerned = containers.filter(({ service }) => changed.has(service))
    const byService = Map.groupBy(concerned, ({ service }) => service)
    for (const service of changed) {
      const own = byService.get(service)
      if (own) this.containersByService.set(service, own)
      else this.containersByService.delete(service)
      this.#staleServices.add(service)
    }
  }

  #updateActiveListing(
    old: ServiceListing,
    own: readonly LocalServiceContainer[],
    lanFieldsOf: LanFieldsLookup,
  ): void {
    const { service } = old
    const isOnLan = old.requests.length > 0 || own.some(({ labels }) => labels.lan.length > 0)
    if (isOnLan) this.#servicesOnLan.add(service)
    if (isOnLan || own !== old.containers)
      this.#set({ ...old, containers: own, ...lanFieldsOf(service), expiresAt: 0 })
  }

  #updateEmptyListing(old: ServiceListing): void {
    const idle = this.#listingWithoutContainers(old)
    if (idle) this.#set(idle)
    else this.#delete(old.service)
  }

  #set(listing: ServiceListing): void {
    this.#listings.set(listing.service, listing)
    this.#staleServices.add(listing.service)
    this.#isChanged = true
  }

  #delete(service: string): void {
    this.#listings.delete(service)
    this.#staleServices.add(service)
    this.#isChanged = true
  }

  /**
   * Forgets the oldest stopped services, to bound memory.
   *
   * We keep up to `maxEmptyServices` plus the recent peak of `runningCount`. Adding the peak leaves room for all
   * running services to stop at once.
   */
  #forgetOldest(runningCount: number): void {
    const { now } = this.#context
    if (
      runningCount >= this.#peak.services ||
      now > this.#peak.at + 1_000 * serviceRestartGraceSeconds
    )
      this.#peak = { services: runningCount, at: now }
    const excess = this.#listings.size - this.#peak.services - maxEmptyServices
    if (excess <= 0) return
    const idle = [...this.#listings.values()].filter(({ containers }) => containers.length === 0)
    const endOf = ({ expiresAt, forgetCutoff }: ServiceListing) => Math.max(expiresAt, forgetCutoff)
    for (const { service } of idle.sort((a, b) => endOf(a) - endOf(b)).slice(0, excess))
      this.#delete(service)
  }

  #listingWithoutContainers(old: ServiceListing): ServiceListing | undefined {
    const now = this.#nowSeconds
    const { service, forgetCutoff } = old
    const hadContainers = old.containers.length > 0
    if (!hadContainers && old.claims.length === 0)
      return forgetCutoff > now && forgetCutoff < now + 2 * retentionSeconds ? old : undefined
    const { directory } = this.#deps
    // Choose when the stopped service's address expires. The expiry must be later than the cutoff of any earlier
    // `--forget`, because other nodes ignore entries that expire by the cutoff. Replace `old.expiresAt` if it is
    // implausibly far ahead, as happens when the clock is set back.
    const fresh = Math.max(now + retentionSeconds, directory.forgetCutoffOf(service) + 1)
    const expiresAt =
      hadContainers || old.expiresAt === 0 || old.expiresAt > fresh + serviceRestartGraceSeconds
        ? fresh
        : old.expiresAt
    const isServed = directory.get(service)?.listings.some(([, each]) => each.containers.length > 0)
    const isExpired = expiresAt <= now || expiresAt <= directory.forgetCutoffOf(service)
    const isInGrace = this.#isInGrace(expiresAt)
    // The service has no containers left on this host, and is published only to reserve its address. Stop publishing
    // if the reservation has expired, or if the grace period is over and another node runs the service (`isServed`)
    // and so reserves the address.
    if (isExpired || (isServed && !isInGrace)) return undefined
    return { ...old, containers: [], lan: [], requests: isInGrace ? old.requests : [], expiresAt }
  }

  #chooseClaim(
    { service, claims }: ServiceListing,
    {
      pool,
      own,
      chosen,
    }: { pool: Pool; own: readonly LocalServiceContainer[] | undefined; chosen: Set<string> },
  ): ServiceAddressClaim | undefined {
    const { directory, ranges, subnetsInUse } = this.#deps
    const isPoolFamily = ({ family }: Address) => family === pool.prefix.family
    const old = claims.find(({ address }) => isPoolFamily(address))
    const present = directory.get(service)?.claims.find(({ address }) => isPoolFamily(address))
    const pinned = own?.flatMap(({ labels }) => labels.pinnedAddresses).find(isPoolFamily)
    if (!this.#deps.base.lists.isInSync) return old
    if (pinned) {
      const same = [present, old].find((claim) => claim?.address.text === pinned.text)
      // The oldest claim on an address wins, so give a new claim a later timestamp than all competing ones, even if
      // clocks are skewed.
      const rivals = [...directory.claimsOn(pinned), ...(present ? [present] : [])]
      const since =
        same?.since ?? Math.max(this.#nowSeconds, ...rivals.map((each) => each.since + 1))
      return { address: pinned, since, isPinned: !this.#mustWaitForOwner(service, pinned) }
    }
    if (present || !own)
      return present ? { address: present.address, since: present.since, isPinned: false } : old
    const isTaken = (each: Address) => chosen.has(each.text) || directory.claimsOn(each).length > 0
    const address = ranges.chooseAddress(pool, service, { inUse: subnetsInUse(), isTaken })
    if (address) chosen.add(address.text)
    return address && { address, since: this.#nowSeconds, isPinned: false }
  }

  /**
   * True if `service` must wait for the address, because another service still owns it.
   *
   * An owner that has just stopped keeps the address for a while, in case it is restarting. A newly created service
   * need not wait for a stopped owner, because the new service is probably the owner under a new name.
   */
  #mustWaitForOwner(service: string, address: Address): boolean {
    const { directory } = this.#deps
    const owner = directory.ownerOf(address) ?? service
    if (owner === service) return false
    if (directory.claimsOn(address).some((each) => each.service === owner && each.hasContainers))
      return true
    const own = (directory.get(service)?.listings ?? [])
      .flatMap(([, { claims }]) => claims)
      .filter((claim) => claim.address.text === address.text)
    const wasRefused = own.length > 0 && own.every(({ isPinned }) => !isPinned)
    return wasRefused && this.#mayBeRestarting(owner)
  }

  #mayBeRestarting(service: string): boolean {
    const listings = this.#deps.directory.get(service)?.listings.map(([, each]) => each) ?? []
    return (
      listings.every(({ containers }) => containers.length === 0) &&
      listings.some(({ expiresAt }) => this.#isInGrace(expiresAt))
    )
  }

  #isInGrace(until: number): boolean {
    return until >= this.#nowSeconds + retentionSeconds - serviceRestartGraceSeconds
  }

  #problemsOf({ name: container, service, labels }: LocalServiceContainer): Problem[] {
    const { directory, ranges, base } = this.#deps
    const { claims = [] } = directory.get(service) ?? {}
    return this.#context.config.pools.flatMap(({ prefix: pool }): Problem | [] => {
      const present = claims.find(({ address }) => address.family === pool.family)?.address
      const pinned = labels.pinnedAddresses.find(({ family }) => family === pool.family)
      if (present && (pinned ?? present).text === present.text) return []
      const subnet = pinned && base.cluster.subnetOf(pinned)
      const holder = subnet && ranges.holderNameOf(subnet)
      const owner = pinned && directory.ownerOf(pinned)
      const cause = !pinned
        ? `${pool.text} has no subnet left that no host uses`
        : holder !== undefined
          ? `it lies in the subnet of ${holder}`
          : owner === undefined || owner === service
            ? `an older container of that service asks for ${present?.text}`
            : this.#mayBeRestarting(owner)
              ? explainWhyAddressIsReserved(owner)
              : `the service ${serviceDisplayName(owner)} has it`
      const asked = pinned?.text ?? 'auto'
      return {
        code: 'service-address-refused',
        container,
        service: serviceDisplayName(service),
        asked,
        cause,
      }
    })
  }

  #flushToDirectory(): void {
    const { directory, list } = this.#deps
    if (this.#isChanged) {
      const lines = fastFlatMap(this.#listings.values(), serializeServiceListing)
      directory.update(this.#context.config.self, list.set(lines))
    }
    this.#isChanged = false
    this.#deps.refreshDirectory()
  }

  get #nowSeconds(): number {
    return Math.floor(this.#context.wallMs / 1_000)
  }
}
