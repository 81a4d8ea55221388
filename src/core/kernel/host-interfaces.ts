/** This host's links and addresses as the kernel reported them. */

import { type Address, isLinkLocal } from '../ip/address.ts'
import { singleAddressPrefix } from '../ip/prefix.ts'
import { PrefixTrie } from '../ip/prefix-trie.ts'
import { isDeepEqual } from '../step/equal.ts'
import type { HostAddress, KernelChange, KernelDump, Link } from './route.ts'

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

const isTunnelDevice = (name: string): boolean => /^starling-[xw]\d*$/.test(name)
