/**
 * Collects services' requests for floating IP addresses from the nodes that could share our LAN. Two nodes could share
 * a LAN if they are behind the same NAT, or if neither is behind NAT.
 */

import type { Base } from '../../../../core/agent/feature-state-machine.ts'
import { isAgentOrHostDown, isHostGone } from '../../../../core/liveness/failure-report-store.ts'
import { isSameNatSite, type NodeId } from '../../../../core/records/record.ts'
import type { AgentContext } from '../../../../core/step/agent-context.ts'
import type { Millis } from '../../../../core/step/rng.ts'
import type { ServiceDirectory } from '../directory.ts'
import {
  type LanAddressRequest,
  type OfferToHoldLanAddress,
  type ServiceListing,
  serviceRestartGraceSeconds,
} from '../listing.ts'
import { lanAddressLifetimeMs } from './lan-address-election.ts'
import type { LanAddressRequester } from './port-allocation.ts'

export interface PublishedLanAddressRequest extends LanAddressRequest, LanAddressRequester {
  readonly node: NodeId
  readonly offer: OfferToHoldLanAddress | undefined
}

export class RequestsForLanAddresses {
  readonly #context: AgentContext
  readonly #base: Base
  readonly #directory: ServiceDirectory
  /** The services for which some node requests a LAN address. */
  readonly #services = new Set<string>()

  constructor(context: AgentContext, base: Base, directory: ServiceDirectory) {
    this.#context = context
    this.#base = base
    this.#directory = directory
  }

  /**
   * The next time at which a down node's floating IP addresses expire, because its agent has stopped renewing them.
   */
  get nextExpiryAt(): Millis {
    const missed = this.#services.size > 0 ? [...this.#base.liveness.outages.values()] : []
    const ends = missed.map(({ since }) => since + lanAddressLifetimeMs)
    return Math.min(...ends.filter((at) => at > this.#context.now))
  }

  reindexService(name: string): void {
    const listings = this.#directory.get(name)?.listings ?? []
    if (listings.some(([, { lan, requests }]) => lan.length + requests.length > 0))
      this.#services.add(name)
    else this.#services.delete(name)
  }

  /**
   * Groups the requests by address. Nodes at other sites (separated from this host by NAT) are left out, because their
   * LANs may use the same addresses.
   */
  byAddress(): Map<string, PublishedLanAddressRequest[]> {
    const { cluster, own } = this.#base
    const isAtThisSite = (node: NodeId) =>
      node === this.#context.config.self ||
      isSameNatSite(cluster.records.record(node) ?? {}, own.underlay)
    const all = [...this.#services]
      .flatMap((service) => this.#directory.get(service)?.listings ?? [])
      .flatMap(([node, listing]) =>
        isAtThisSite(node) ? this.#requestsInListing(node, listing) : [],
      )
    return Map.groupBy(all, ({ address }) => address.text)
  }

  /**
   * True if the node must have lost its LAN addresses, regardless of what it last published. Either its host is gone,
   * or its agent has been down long enough for the addresses to expire.
   */
  hasLostLanAddresses(node: NodeId): boolean {
    return (
      isHostGone(this.#base.liveness.stateOf(node)) || this.#isDownFor(node, lanAddressLifetimeMs)
    )
  }

  /** True unless the node has been down for so long that other services may take its floating IP addresses. */
  keepsPriority(node: NodeId): boolean {
    return !this.#isDownFor(node, 1_000 * serviceRestartGraceSeconds)
  }

  #isDownFor(node: NodeId, durationMs: Millis): boolean {
    const missed = this.#base.liveness.outages.get(node)
    return (
      !!missed && isAgentOrHostDown(missed.state) && this.#context.now >= missed.since + durationMs
    )
  }

  #requestsInListing(
    node: NodeId,
    { service, containers, lan, requests }: ServiceListing,
  ): PublishedLanAddressRequest[] {
    const isRunning = containers.length > 0 && !this.hasLostLanAddresses(node)
    return requests.map((request) => ({
      ...request,
      service,
      node,
      isRunning,
      offer: lan.find(({ address }) => address.text === request.address.text),
    }))
  }
}
