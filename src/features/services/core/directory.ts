/**
 * Collects what every node publishes about each service (its "listing"), and derives the service's addresses from that.
 * Every node comes to the same result.
 */

import { type Address, compareAddresses } from '../../../core/ip/address.ts'
import { keyOfLine, type LineDiff } from '../../../core/lists/pages.ts'
import type { NodeId } from '../../../core/records/record.ts'
import { compareStrings } from '../../../core/text/compare-strings.ts'
import { parseServiceIdFromKey } from './list.ts'
import {
  parseContainerLine,
  parseServiceLine,
  type ServiceAddressClaim,
  type ServiceContainer,
  type ServiceListing,
} from './listing.ts'

export interface Service {
  readonly name: string
  /** The service's addresses: at most one per family, IPv4 first. */
  readonly claims: readonly ServiceAddressClaim[]
  /** What each node publishes about the service, sorted by node id. */
  readonly listings: readonly (readonly [NodeId, ServiceListing])[]
}

interface CompetingClaim extends ServiceAddressClaim {
  readonly service: string
  readonly hasContainers: boolean
}

/** The services that claim one address, and which of them owns it. */
interface ClaimsOnAddress {
  readonly rivals: readonly CompetingClaim[]
  readonly owner: string | undefined
}

/** A service and its containers, as published by a single node. The containers are ignored if `service` is missing. */
interface ParsedServiceLines {
  service?: ServiceListing | undefined
  /** The service's containers, by their key in the node's published service list, such as `web/shop,172.16.8.2`. */
  readonly containers: Map<string, ServiceContainer>
}

export class ServiceDirectory {
  readonly #isUsable: (address: Address) => boolean
  /** What each node has published about each service, indexed by node and then by service. */
  readonly #byNode = new Map<NodeId, Map<string, ParsedServiceLines>>()
  readonly #byService = new Map<string, Map<NodeId, ServiceListing>>()
  /**
   * Maps each service IP address to the services that claim it. May contain outdated entries until `reevaluateStale`
   * runs.
   */
  readonly #claimants = new Map<string, Set<string>>()
  readonly #addressesByService = new Map<string, Set<string>>()
  readonly #services = new Map<string, Service>()
  readonly #staleServices = new Set<string>()
  /**
   * Caches which services compete for each address, and which one wins. This is costly to compute, because thousands
   * of services may claim one address.
   */
  readonly #claimsByAddress = new Map<string, ClaimsOnAddress>()

  /**
   * `isUsable` says whether a given address may be assigned to a service. The address must be inside a pool, and
   * outside every host's container subnet.
   */
  constructor(isUsable: (address: Address) => boolean) {
    this.#isUsable = isUsable
  }

  get nodes(): Iterable<NodeId> {
    return this.#byNode.keys()
  }

  get hasStaleServices(): boolean {
    return this.#staleServices.size > 0
  }

  get size(): number {
    return this.#services.size
  }

  get(name: string): Service | undefined {
    return this.#services.get(name)
  }

  all(): Iterable<Service> {
    return this.#services.values()
  }

  listingsOf(node: NodeId): ServiceListing[] {
    const names = [...(this.#byNode.get(node)?.keys() ?? [])]
    return names
      .map((name) => this.#byService.get(name)?.get(node))
      .filter((listing) => listing !== undefined)
  }

  forgetCutoffOf(name: string): number {
    const listings = [...(this.#byService.get(name)?.values() ?? [])]
    return Math.max(0, ...listings.map(({ forgetCutoff }) => forgetCutoff))
  }

  /** Returns the claims of all services that want this address, including the services that did not get it. */
  claimsOn(address: Address): readonly CompetingClaim[] {
    return this.#resolveClaimsOn(address).rivals
  }

  ownerOf(address: Address): string | undefined {
    return this.#resolveClaimsOn(address).owner
  }

  update(node: NodeId, { added, removed }: LineDiff): void {
    this.#claimsByAddress.clear()
    const byService = this.#byNode.get(node) ?? new Map<string, ParsedServiceLines>()
    const changed = new Map<string, ParsedServiceLines>()
    const linesFor = (key: string): ParsedServiceLines => {
      const service = parseServiceIdFromKey(key)
      const lines = changed.get(service) ?? byService.get(service) ?? { containers: new Map() }
      changed.set(service, lines)
      return lines
    }
    for (const key of removed.map(keyOfLine)) {
      const lines = linesFor(key)
      if (key === parseServiceIdFromKey(key)) lines.service = undefined
      else lines.containers.delete(key)
    }
    for (const slice of added) {
      // Force a copy of the line. In V8, a substring keeps its whole parent string in memory.
      const line = ` ${slice}`.slice(1)
      const key = keyOfLine(line)
      if (key === parseServiceIdFromKey(key)) linesFor(key).service = parseServiceLine(line)
      else linesFor(key).containers.set(key, parseContainerLine(line))
    }
    for (const [name, lines] of changed) {
      const { service, containers } = lines
      if (service || containers.size > 0) byService.set(service?.service ?? name, lines)
      else byService.delete(name)
      if (service) {
        const listing = { ...service, containers: [...containers.values()].sort(byAddress) }
        const listings = this.#byService.get(name) ?? new Map<NodeId, ServiceListing>()
        this.#byService.set(service.service, listings.set(node, listing))
      } else this.#byService.get(name)?.delete(node)
      this.#staleServices.add(service?.service ?? name)
    }
    if (byService.size > 0) this.#byNode.set(node, byService)
    else this.#byNode.delete(node)
  }

  /** Marks the services of `node` for re-evaluation, or all services if it is omitted. */
  markStale(node?: NodeId): void {
    const names = node
      ? this.listingsOf(node).map(({ service }) => service)
      : this.#byService.keys()
    for (const name of names) this.#staleServices.add(name)
  }

  /** Re-evaluates the services that are marked as stale. Returns the names of those that may have changed. */
  reevaluateStale(): string[] {
    const affected = new Set(this.#staleServices)
    for (const text of new Set([...this.#staleServices].flatMap((name) => this.#reindex(name)))) {
      this.#claimsByAddress.delete(text)
      for (const other of this.#claimants.get(text) ?? []) affected.add(other)
    }
    this.#staleServices.clear()
    for (const name of affected) {
      const listings = this.#activeListingsOf(name).sort(([a], [b]) => compareStrings(a, b))
      if (listings.length === 0) this.#services.delete(name)
      else this.#services.set(name, { name, claims: this.#chooseAddresses(name), listings })
    }
    return [...affected]
  }

  /** Updates the index of a service's address claims. Returns the addresses that it claimed before or claims now. */
  #reindex(name: string): string[] {
    const before = this.#addressesByService.get(name) ?? new Set<string>()
    const after = new Set(this.#allClaimsOf(name).map(({ address }) => address.text))
    if (this.#byService.get(name)?.size === 0) this.#byService.delete(name)
    if (after.size > 0) this.#addressesByService.set(name, after)
    else this.#addressesByService.delete(name)
    const all = [...new Set([...before, ...after])]
    for (const text of all) {
      const claimants = this.#claimants.get(text) ?? new Set()
      if (after.has(text)) claimants.add(name)
      else claimants.delete(name)
      if (claimants.size > 0) this.#claimants.set(text, claimants)
      else this.#claimants.delete(text)
    }
    return all
  }

  #resolveClaimsOn({ text }: Address): ClaimsOnAddress {
    const known = this.#claimsByAddress.get(text)
    if (known) return known
    const rivals = [...(this.#claimants.get(text) ?? [])].flatMap((service) =>
      this.#allClaimsOf(service).filter(({ address }) => address.text === text),
    )
    const contest = { rivals, owner: winnerOf(rivals) }
    if (rivals.length > 1) this.#claimsByAddress.set(text, contest)
    return contest
  }

  /**
   * Chooses the service's IPv4 and IPv6 addresses. An address that is pinned by a running container's label wins.
   * Otherwise the address that was claimed first wins.
   */
  #chooseAddresses(name: string): ServiceAddressClaim[] {
    const isOwned = ({ address }: ServiceAddressClaim) =>
      this.#isUsable(address) &&
      (this.#claimants.get(address.text)?.size === 1 || this.ownerOf(address) === name)
    const best = this.#allClaimsOf(name).sort(
      (a, b) =>
        Number(b.isPinned) - Number(a.isPinned) ||
        a.since - b.since ||
        compareAddresses(a.address, b.address),
    )
    return [4, 6].flatMap(
      (v) => best.find((each) => each.address.family === v && isOwned(each)) ?? [],
    )
  }

  #allClaimsOf(service: string): CompetingClaim[] {
    const listings = this.#activeListingsOf(service).map(([, listing]) => listing)
    const hasContainers = listings.some(({ containers }) => containers.length > 0)
    return listings.flatMap(({ claims, containers }) =>
      claims.map((claim) => ({
        ...claim,
        service,
        hasContainers,
        isPinned: claim.isPinned && containers.length > 0,
      })),
    )
  }

  #activeListingsOf(name: string): [NodeId, ServiceListing][] {
    const forgets = this.forgetCutoffOf(name)
    return [...(this.#byService.get(name) ?? [])].filter(
      ([, { containers, expiresAt }]) => containers.length > 0 || expiresAt > forgets,
    )
  }
}

/**
 * Picks the service that gets a contested address. The oldest eligible claim wins.
 *
 * If a service pins the address with a label, its rivals are eligible only if they have containers. This lets a
 * renamed service take over the address from its old name.
 */
function winnerOf(rivals: readonly CompetingClaim[]): string | undefined {
  const pinning = new Set(rivals.filter(({ isPinned }) => isPinned).map(({ service }) => service))
  const isEligible = ({ hasContainers, service }: CompetingClaim) =>
    hasContainers || pinning.size === 0 || (pinning.size === 1 && pinning.has(service))
  return rivals
    .filter(isEligible)
    .sort((a, b) => a.since - b.since || compareStrings(a.service, b.service))[0]?.service
}

function byAddress(
  { backends: [a] }: ServiceContainer,
  { backends: [b] }: ServiceContainer,
): number {
  return a && b ? compareAddresses(a.address, b.address) : Number(!a) - Number(!b)
}
