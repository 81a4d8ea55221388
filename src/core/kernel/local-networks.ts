/** Derives the networks that this host uses from its addresses and routes. */

import { type Address, isLinkLocal } from '../ip/address.ts'
import { gatewayOf } from '../ip/pool.ts'
import {
  contains,
  containsAddress,
  overlaps,
  type Prefix,
  prefix,
  singleAddressPrefix,
} from '../ip/prefix.ts'
import type { CoreConfig } from '../vocabulary/config.ts'
import type { FibView } from './fib-view.ts'
import type { HostInterfaces } from './host-interfaces.ts'
import { type Link, mainRoutingTableId, type RouteTarget } from './route.ts'
import { formatIpRoute } from './route-text.ts'

export class LocalNetworks {
  readonly #config: CoreConfig
  readonly #host: HostInterfaces
  readonly #fib: () => FibView

  constructor(config: CoreConfig, host: HostInterfaces, fib: () => FibView) {
    this.#config = config
    this.#host = host
    this.#fib = fib
  }

  /** Container subnets for which the bridge is the gateway. */
  get bridgeSubnets(): Prefix[] {
    const bridge = this.#bridge()
    return this.#host.routableAddresses().flatMap(({ ifindex, address, length }) => {
      const network = networkOf(address, length)
      const isGateway = ifindex === bridge?.ifindex && gatewayOf(network).text === address.text
      return isGateway && this.isInPools(network) ? [network] : []
    })
  }

  /** The bridge's subnets (`bridgeSubnets`) while a container is attached to it. Empty if no container is attached. */
  get subnetsWithContainers(): Prefix[] {
    return this.#bridge()?.carrier ? this.bridgeSubnets : []
  }

  /**
   * Returns the prefixes that this host already uses for other purposes: other programs' routes that overlap the pool,
   * and the host's own addresses. Anything on the container bridge is left out.
   */
  prefixesUsedByHost(pool: Prefix): Prefix[] {
    const locals: Prefix[] = []
    for (const { prefix, target } of this.#fib().aliensOverlapping(pool)) {
      if (!this.#isViaBridge(target)) locals.push(prefix)
    }
    const bridge = this.#bridge()?.ifindex
    for (const { address, ifindex } of this.#host.routableAddresses()) {
      if (ifindex !== bridge) locals.push(singleAddressPrefix(address))
    }
    return locals
  }

  /**
   * True if `inner` lies inside a broader route that another program has installed within our address pools. A route
   * to `inner` would steal some of the broader route's traffic.
   */
  isInsideAlienRoute(inner: Prefix): boolean {
    for (const alien of this.#fib().aliensOverlapping(inner)) {
      if (alien.prefix.length >= inner.length || !this.isInPools(alien.prefix)) continue
      if (!this.#isViaBridge(alien.target)) return true
    }
    return false
  }

  /**
   * True if installing `route` would cut this host off from its own containers or from one of its directly connected
   * networks.
   */
  isCutOffBy(route: Prefix): boolean {
    const bridge = this.#bridge()?.ifindex
    for (const { ifindex, address, length } of this.#host.addresses()) {
      if (length > route.length) continue
      if (containsAddress(route, address)) return true
      if (ifindex !== bridge || !this.isInPools(route)) continue
      if (overlaps(networkOf(address, length), route)) return true
    }
    return false
  }

  /** Finds another program's route inside the pools that overlaps `candidate`, and formats it as `ip route` does. */
  describeOverlappingRoute(candidate: Prefix): string | undefined {
    const found = [...this.#fib().aliensOverlapping(candidate)].find(
      ({ prefix, target, otherTable }) =>
        !otherTable && this.isInPools(prefix) && !this.#isViaBridge(target),
    )
    return found && formatIpRoute(found, this.#host.nameOf)
  }

  /**
   * True if `candidate` is a subnet that this agent itself configured on the bridge, and can therefore remove if
   * another node takes the subnet over.
   */
  isOwnedBridgeSubnet(candidate: Prefix): boolean {
    const bridge = this.#bridge()?.ifindex
    for (const { ifindex, address, length, owned } of this.#host.addresses()) {
      if (!owned || ifindex !== bridge || length !== candidate.length) continue
      if (containsAddress(candidate, address)) return true
    }
    return false
  }

  /** True if the address is in a network of this host's interfaces other than the container bridge. */
  isOnConnectedNetwork(address: Address): boolean {
    return this.isInsideConnectedNetwork(singleAddressPrefix(address))
  }

  /**
   * True if `inner` is a smaller part of a directly connected network, other than the bridge's. An exact match is
   * handled elsewhere, as a route conflict.
   */
  isInsideConnectedNetwork(inner: Prefix): boolean {
    const bridge = this.#bridge()?.ifindex
    for (const { ifindex, address, length } of this.#host.addresses()) {
      if (ifindex === bridge || address.family !== inner.family || length >= inner.length) continue
      if (contains(networkOf(address, length), inner)) return true
    }
    return false
  }

  /** Returns the interfaces whose directly connected network contains the prefix `inner`. */
  linksAttachedTo(inner: Prefix): Link[] {
    return this.#host.addresses().flatMap(({ ifindex, address, length }) => {
      const mayHold = address.family === inner.family && length <= inner.length
      return (
        (mayHold && contains(networkOf(address, length), inner) && this.#host.link(ifindex)) || []
      )
    })
  }

  /**
   * Finds other programs' routes to smaller prefixes inside `outer`, and returns their outgoing interfaces. Considers
   * only main-table routes inside the container address pools.
   */
  linksOfAlienRoutesIn(outer: Prefix): Link[] {
    return [...this.#fib().aliensOverlapping(outer)].flatMap(({ prefix, target, otherTable }) => {
      const isPart =
        prefix.length > outer.length && (otherTable ?? mainRoutingTableId) === mainRoutingTableId
      return (isPart && 'ifindex' in target && this.#host.link(target.ifindex ?? 0)) || []
    })
  }

  /** The networks of all interfaces. */
  get allNetworks(): Prefix[] {
    return this.#host
      .addresses()
      .filter(({ address }) => !isLinkLocal(address))
      .map(({ address, length }) => networkOf(address, length))
  }

  /** The networks of all interfaces other than the container bridge. */
  get networksBesideBridge(): Prefix[] {
    const bridge = this.#bridge()?.ifindex
    return this.#host
      .routableAddresses()
      .flatMap(({ ifindex, address, length }) =>
        ifindex === bridge ? [] : networkOf(address, length),
      )
  }

  /** True if `candidate` overlaps a network of this host's interfaces other than the container bridge. */
  overlapsHostNetwork(candidate: Prefix): boolean {
    const bridge = this.#bridge()?.ifindex
    for (const { ifindex, address, length } of this.#host.addresses()) {
      if (ifindex !== bridge && overlaps(networkOf(address, length), candidate)) return true
    }
    return false
  }

  /**
   * True if the prefix lies strictly inside a pool. Broader prefixes do not matter, because our more specific routes
   * take precedence over them.
   */
  isInPools(candidate: Prefix): boolean {
    return this.#config.pools.some(
      (pool) => overlaps(pool.prefix, candidate) && !contains(candidate, pool.prefix),
    )
  }

  #isViaBridge(target: RouteTarget): boolean {
    const bridge = this.#bridge()
    return bridge !== undefined && 'ifindex' in target && target.ifindex === bridge.ifindex
  }

  #bridge(): Link | undefined {
    return this.#config.bridge ? this.#host.linkNamed(this.#config.bridge) : undefined
  }
}

const networkOf = (address: Address, length: number): Prefix =>
  prefix(address.family, address.value, length)
