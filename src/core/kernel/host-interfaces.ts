/** This host's links, addresses and networks as the kernel reported them. */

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
import { PrefixTrie } from '../ip/prefix-trie.ts'
import { isDeepEqual } from '../step/equal.ts'
import type { CoreConfig } from '../vocabulary/config.ts'
import type { FibView } from './kernel-routes.ts'
import {
  type HostAddress,
  type KernelChange,
  type KernelDump,
  type Link,
  mainRoutingTableId,
  type RouteTarget,
} from './route.ts'
import { formatIpRoute } from './route-text.ts'

export class HostInterfaces {
  readonly #links = new Map<number, Link>()
  readonly #linksByName = new Map<string, Link>()
  /** Indexed by address and then by interface, since several interfaces may have the same address. */
  readonly #addresses = new PrefixTrie<Map<number, HostAddress>>()
  /** The host's addresses, indexed by interface and then by address. */
  readonly #addressesByLink = new Map<number, Map<string, HostAddress>>()
  /**
   * Caches the result of `addresses()`, because every route is checked against that list. Reset to undefined after a
   * change.
   */
  #cachedAddresses: readonly HostAddress[] | undefined
  #cachedRoutableAddresses: readonly HostAddress[] | undefined

  link(ifindex: number): Link | undefined {
    return this.#links.get(ifindex)
  }

  links(): Iterable<Link> {
    return this.#links.values()
  }

  linkNamed(name: string): Link | undefined {
    return this.#linksByName.get(name)
  }

  /**
   * Compares a fresh kernel dump with the cached links and addresses. Returns the changes that bring the cache up to
   * date.
   */
  diffAgainstDump({ links, addresses }: KernelDump): KernelChange[] {
    const addressKey = ({ ifindex, address }: HostAddress) => `${address.text}%${ifindex}`
    const indexes = new Set(links.map(({ ifindex }) => ifindex))
    const dumpedAddresses = new Map(addresses.map((address) => [addressKey(address), address]))
    const changes: KernelChange[] = []
    for (const link of links)
      if (!isDeepEqual(link, this.link(link.ifindex))) changes.push({ type: 'link-changed', link })
    for (const { ifindex, name } of this.links())
      if (!indexes.has(ifindex)) changes.push({ type: 'link-removed', ifindex, name })
    for (const address of dumpedAddresses.values()) {
      const known = this.#addresses.get(singleAddressPrefix(address.address))?.get(address.ifindex)
      if (!isDeepEqual(address, known)) changes.push({ type: 'address-added', address })
    }
    for (const address of this.addresses())
      if (!dumpedAddresses.has(addressKey(address)))
        changes.push({ type: 'address-removed', address })
    return changes
  }

  replace(dump: KernelDump): void {
    for (const hostAddress of this.addresses()) this.removeAddress(hostAddress)
    for (const link of [...this.links()]) this.dropLink(link.ifindex)
    for (const link of dump.links) this.putLink(link)
    for (const hostAddress of dump.addresses) this.addAddress(hostAddress)
  }

  putLink(link: Link): void {
    const isRenamed = this.#links.get(link.ifindex)?.name !== link.name
    if (isRenamed && (isTunnelDevice(link.name) || isTunnelDevice(this.nameOf(link.ifindex))))
      this.#cachedRoutableAddresses = undefined
    this.#removeFromNameIndex(link.ifindex)
    this.#links.set(link.ifindex, link)
    this.#linksByName.set(link.name, link)
    this.#cachedAddresses = undefined
  }

  dropLink(ifindex: number): void {
    this.#removeFromNameIndex(ifindex)
    this.#links.delete(ifindex)
    this.#cachedAddresses = undefined
    for (const hostAddress of [...(this.#addressesByLink.get(ifindex)?.values() ?? [])])
      this.removeAddress(hostAddress)
  }

  addAddress(hostAddress: HostAddress): void {
    const key = singleAddressPrefix(hostAddress.address)
    const holders = this.#addresses.get(key) ?? new Map<number, HostAddress>()
    holders.set(hostAddress.ifindex, hostAddress)
    this.#addresses.set(key, holders)
    const ofLink = this.#addressesByLink.get(hostAddress.ifindex) ?? new Map<string, HostAddress>()
    this.#addressesByLink.set(
      hostAddress.ifindex,
      ofLink.set(hostAddress.address.text, hostAddress),
    )
    if (isRoutable(hostAddress)) this.#cachedRoutableAddresses = undefined
    this.#cachedAddresses = undefined
  }

  removeAddress(hostAddress: HostAddress): void {
    const { address, ifindex } = hostAddress
    if (isRoutable(hostAddress)) this.#cachedRoutableAddresses = undefined
    const key = singleAddressPrefix(address)
    const holders = this.#addresses.get(key)
    holders?.delete(ifindex)
    if (holders?.size === 0) this.#addresses.delete(key)
    const ofLink = this.#addressesByLink.get(ifindex)
    ofLink?.delete(address.text)
    if (ofLink?.size === 0) this.#addressesByLink.delete(ifindex)
    this.#cachedAddresses = undefined
  }

  hasAddress(address: Address): boolean {
    return this.#addresses.get(singleAddressPrefix(address)) !== undefined
  }

  hasAddressOnLink({ ifindex }: Link, address: Address): boolean {
    return this.#addresses.get(singleAddressPrefix(address))?.has(ifindex) === true
  }

  /** Returns the host's addresses, except those of tunnel devices, which duplicate the bridge's addresses. */
  addresses(): readonly HostAddress[] {
    this.#cachedAddresses ??= [...this.#addresses.values()]
      .flatMap((holders) => [...holders.values()])
      .filter(({ ifindex }) => !isTunnelDevice(this.nameOf(ifindex)))
    return this.#cachedAddresses
  }

  /**
   * Like `addresses`, but without link-local IPv6 addresses. Those come and go with every container, so omitting them
   * keeps the result stable.
   */
  routableAddresses(): readonly HostAddress[] {
    this.#cachedRoutableAddresses ??= this.addresses().filter(isRoutable)
    return this.#cachedRoutableAddresses
  }

  /** Returns the sorted names of the interfaces that have a routable address, without the loopback interface. */
  namesOfAddressedLinks(): string[] {
    const names = this.routableAddresses().map(({ ifindex }) => this.nameOf(ifindex))
    return [...new Set(names)].filter((name) => name !== 'lo').sort()
  }

  nameOf = (ifindex: number): string => this.#links.get(ifindex)?.name ?? `if${ifindex}`

  /** Removes the link from the name index, unless another link has already taken its name. */
  #removeFromNameIndex(ifindex: number): void {
    const name = this.nameOf(ifindex)
    if (this.#linksByName.get(name)?.ifindex === ifindex) this.#linksByName.delete(name)
  }
}

const isRoutable = ({ address }: HostAddress): boolean =>
  address.family === 4 || !isLinkLocal(address)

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

const isTunnelDevice = (name: string): boolean => /^starling-[xw]\d*$/.test(name)
