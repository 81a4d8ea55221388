/** Chooses the family and address for multicast DNS on a link, and checks whether a sender is on that link. */

import { type NetworkInterfaceInfo, networkInterfaces } from 'node:os'
import { type Address, isLinkLocal, parseAddress } from '../../core/ip/address.ts'
import { containsAddress, type Prefix, parseInterfaceAddress } from '../../core/ip/prefix.ts'

export interface MulticastLink {
  readonly link: string
  readonly family: 4 | 6
  /**
   * Identifies the network interface for multicast. For IPv4 it is one of the interface's addresses. For IPv6 it has
   * the form `::%eth0`.
   */
  readonly interface: string
  /** The IPv6 address to send from. Undefined for IPv4, and on links with only a link-local address. */
  readonly source?: string
  readonly networks: readonly Prefix[]
}

/**
 * Chooses how to send multicast DNS on an interface: over IPv4 if it has an IPv4 address, or else over IPv6. Returns
 * undefined if the interface is missing or has no address.
 */
export function findMulticastLink(
  link: string,
  nextHops: readonly Address[],
  interfaces = networkInterfaces(),
): MulticastLink | undefined {
  const addresses = interfaces[link] ?? []
  const ofFamily = (family: string) => addresses.filter((each) => each.family === family)
  const v4 = ofFamily('IPv4')
  const v6 = ofFamily('IPv6')
  const isNextHop = ({ address }: NetworkInterfaceInfo) =>
    nextHops.some(({ text }) => text === address)
  // Prefer to send from the address that this host advertises to the cluster, because other hosts accept only senders
  // on their own networks.
  const own = v4.find(isNextHop) ?? v4[0]
  if (own) return { link, family: 4, interface: own.address, networks: networksOf(v4) }
  if (v6.length === 0) return undefined
  const place = { link, family: 6, interface: `::%${link}`, networks: networksOf(v6) } as const
  const dialable = v6.filter(({ address }) => !isLinkLocalAddressString(address))
  const source = dialable.find(isNextHop) ?? dialable[0]
  return source ? { ...place, source: source.address } : place
}

/**
 * True if the sender is on our link. The check is needed because the socket also receives packets from other links, if
 * another program has joined the multicast group there.
 */
export function isOnLink({ link, networks }: MulticastLink, sender: string): boolean {
  const [plain = '', zone] = sender.split('%')
  const address = parseAddress(plain)
  if (!address || (zone !== undefined && zone !== link)) return false
  return networks.some((network) => containsAddress(network, address))
}

/**
 * True for a link-local address. Agents cannot be dialled there, because libp2p does not accept connections from such
 * addresses.
 */
export function isLinkLocalAddressString(text: string): boolean {
  const address = parseAddress(text.split('%')[0] ?? '')
  return address !== undefined && isLinkLocal(address)
}

const networksOf = (held: readonly NetworkInterfaceInfo[]): Prefix[] =>
  held.flatMap(({ cidr }) => parseInterfaceAddress(cidr ?? '')?.prefix ?? [])
