/** Finds the interface and addresses at which peers reach this host, from the configuration and the kernel's routes. */

import {
  type Address,
  address,
  addressBitLength,
  compareAddresses,
  isLinkLocal,
  isUnroutable,
} from '../../core/ip/address.ts'
import { containsAddress, prefix } from '../../core/ip/prefix.ts'
import type { MissingUplinkReason, Uplink, UplinkQuery } from '../../core/kernel/uplink.ts'
import { recordLimits } from '../../core/records/record.ts'
import type { LinkDetails } from '../../ports/links.ts'
import type { KernelAddress, KernelReader } from './kernel-reader.ts'
import { loopbackIndex } from './rtnetlink.ts'

export interface UplinkOptions {
  /** The configured uplink interface, by name or altname. If undefined, the uplink is detected automatically. */
  readonly interface?: string
  /**
   * The configured addresses through which other hosts route to this host. They are used even if no local interface has
   * them.
   */
  readonly nextHops: readonly Address[]
  /** The name of the container bridge, or an empty string if there is none. */
  readonly bridge: string
  /** Resolves the seeds (bootstrap peers) to their current addresses. Returns none if that fails. */
  readonly resolveSeedAddresses: () => Promise<readonly Address[]>
}

interface HostNetwork {
  readonly links: readonly LinkDetails[]
  readonly addresses: readonly KernelAddress[]
  readonly seeds: readonly Address[]
  readonly inUse: UplinkQuery['inUse']
  readonly reader: KernelReader
}

interface UplinkCandidate {
  readonly ifindex: number
  /** The preferred source address on this interface, if known. */
  readonly source: Address | undefined
}

/**
 * Stand-ins for an arbitrary Internet address: a route lookup for them finds the default route. They come from the
 * ranges reserved for documentation (RFC 5737, 3849).
 */
const sampleInternetAddresses: readonly Address[] = [
  address(4, 0xc0000201n),
  address(6, 0x20010db8000000000000000000000001n),
]

/** Kinds of virtual interfaces that do not themselves lead to a LAN. */
const virtualLinkKinds: ReadonlySet<string> = new Set([
  'bridge',
  'dummy',
  'ifb',
  'ip6gre',
  'ip6tnl',
  'ipip',
  'gre',
  'gretap',
  'nlmon',
  'sit',
  'tun',
  'vcan',
  'vrf',
  'vti',
  'vxlan',
  'geneve',
  'wireguard',
])

/** Finds the uplink interface, and the addresses that other hosts use as next hops to this host. */
export async function locateUplink(
  options: UplinkOptions,
  reader: KernelReader,
  { subnets, inUse }: UplinkQuery,
): Promise<Uplink> {
  const seeds = await options.resolveSeedAddresses().catch((): readonly Address[] => [])
  const links = await reader.links()
  // Exclude container-side addresses: those that the agent added as gateways for containers, and any inside this node's
  // subnets.
  const addresses = (await reader.addresses()).filter(
    ({ address: own, owned }) => !owned && !subnets.some((subnet) => containsAddress(subnet, own)),
  )
  const host = { links, addresses, seeds, inUse, reader }
  const found = await pickUplinkInterface(options, host)
  const ifindex = found && 'ifindex' in found ? found.ifindex : 0
  const source = found && 'ifindex' in found ? found.source : undefined
  const nextHops: Address[] = []
  for (const family of [4, 6] as const) {
    const nextHop =
      options.nextHops.find((hop) => hop.family === family) ??
      sourceAddressIfStable(host, source, family) ??
      pickInterfaceAddress(host, ifindex, family)
    if (nextHop) nextHops.push(nextHop)
  }
  const { name = '', mtu = 0, kind = '' } = links.find((link) => link.ifindex === ifindex) ?? {}
  // Advertise no alternate addresses if the operator chose the uplink, or if the uplink is a VPN. In both cases,
  // traffic must stay on the uplink's network.
  const mustStayOnUplink =
    options.interface !== undefined || options.nextHops.length > 0 || isVpn(kind)
  const uplink = {
    ifindex,
    name,
    nextHops,
    mtu,
    alternates: mustStayOnUplink ? [] : findAlternateAddresses(host, nextHops),
  }
  const down = (!found || 'ifindex' in found) && findDownLink(ifindex, host)
  if (down) return { ...uplink, lack: { type: 'down', name: down.name, isSetDown: !down.up } }
  if (nextHops.length > 0) return uplink
  return { ...uplink, lack: found && !('ifindex' in found) ? found : { type: 'none' } }
}

/** Without an uplink (`ifindex` is 0), looks at the former one. A DHCP client takes the address off a dead link. */
function findDownLink(ifindex: number, host: HostNetwork): LinkDetails | undefined {
  const known = ifindex || findFormerAddress(host)?.ifindex
  const links = host.links.filter((link) => (known ? link.ifindex === known : isLanLink(link)))
  return links.some(({ up, carrier }) => up && carrier)
    ? undefined
    : (links.find(({ up }) => up) ?? links[0])
}

/**
 * Returns further addresses at which peers may reach this host. Skips addresses on container networks. Also skips
 * secondary /32 and /128 addresses, which usually move between hosts.
 */
function findAlternateAddresses(
  { links, addresses }: HostNetwork,
  nextHops: readonly Address[],
): Address[] {
  const usable = addresses.filter(({ ifindex, address: own, length, scope, isStable }) => {
    const link = links.find((one) => one.ifindex === ifindex)
    if (!link?.up || scope !== 'global' || !isStable || isLinkLocal(own)) return false
    const isLan = mayLeadToLan(link, links)
    const isOnly = !addresses.some(
      (one) =>
        one.ifindex === ifindex &&
        one.address.family === own.family &&
        one.scope === 'global' &&
        !isSameAddress(own, one.address),
    )
    return (
      (isVpn(link.kind) || (isLan && (length < addressBitLength(own.family) || isOnly))) &&
      !nextHops.some((hop) => isSameAddress(hop, own))
    )
  })
  return usable.slice(0, recordLimits.alternates).map((held) => held.address)
}

const mayLeadToLan = (link: LinkDetails, links: readonly LinkDetails[]): boolean =>
  link.kind === 'veth' || isLanLink(link) || isLanBridge(link, links)

const isVpn = (kind: string): boolean => kind === 'wireguard' || kind === 'tun'

/**
 * Picks the uplink interface. In order of preference:
 * 1. The interface that has a configured next-hop address.
 * 2. The interface that is configured by name.
 * 3. The interface that leads to a seed (bootstrap peer).
 * 4. The interface that was the uplink, if it still leads to a peer.
 * 5. The interface of the default route.
 * 6. The only interface with a global address.
 *
 * A VPN that has the default route leads everywhere, so it yields to a former uplink, and to a LAN with a peer on it.
 */
async function pickUplinkInterface(
  options: UplinkOptions,
  host: HostNetwork,
): Promise<UplinkCandidate | MissingUplinkReason | undefined> {
  const holder = host.addresses.find(
    (held) => options.nextHops.some((hop) => isSameAddress(hop, held.address)) && !isLoopback(held),
  )
  if (holder) return { ifindex: holder.ifindex, source: undefined }
  if (options.interface !== undefined) return findInterfaceByName(options.interface, host)
  const toSeeds = await findInterfaceLeadingTo(host.seeds, host)
  const isVpnLink = ({ ifindex }: UplinkCandidate) =>
    host.links.some((link) => link.ifindex === ifindex && isVpn(link.kind))
  if (toSeeds && !isVpnLink(toSeeds)) return toSeeds
  const byDefault = await findInterfaceLeadingTo(sampleInternetAddresses, host)
  if (toSeeds && toSeeds.ifindex !== byDefault?.ifindex) return toSeeds
  const chosen = (await findUplinkInUse(host)) ?? toSeeds ?? byDefault
  if (!chosen) return findOnlyUsableInterface(options, host)
  const isDefaultVpn = isVpnLink(chosen) && chosen.ifindex === byDefault?.ifindex
  return (isDefaultVpn && (await findLanWithPeer(host))) || chosen
}

async function findLanWithPeer(host: HostNetwork): Promise<UplinkCandidate | undefined> {
  const lans = host.links.filter(
    (link) => mayLeadToLan(link, host.links) && hasRoutableAddress(link.ifindex, host),
  )
  return (await lookUpPeers(host)).find(
    ({ type, ifindex }) => type === 'link' && lans.some((link) => link.ifindex === ifindex),
  )
}

const lookUpPeers = ({ reader, inUse }: HostNetwork): ReturnType<KernelReader['lookUp']> =>
  reader.lookUp(inUse?.peers.filter((each) => !isLinkLocal(each)) ?? [])

async function findUplinkInUse(host: HostNetwork): Promise<UplinkCandidate | undefined> {
  const former = findFormerAddress(host)
  const lookups = former ? await lookUpPeers(host) : []
  const leadsToPeer = lookups.some(
    ({ type, ifindex }) => (type === 'link' || type === 'gateway') && ifindex === former?.ifindex,
  )
  return former && leadsToPeer ? { ifindex: former.ifindex, source: former.address } : undefined
}

const findFormerAddress = ({ addresses, inUse }: HostNetwork): KernelAddress | undefined =>
  (inUse?.own ?? [])
    .filter((hop) => !isLinkLocal(hop))
    .flatMap((hop) => addresses.filter((held) => isSameAddress(held.address, hop)))
    .find((held) => !isLoopback(held))

function findInterfaceByName(
  wanted: string,
  { links }: HostNetwork,
): UplinkCandidate | MissingUplinkReason {
  const link = links.find(
    ({ name, alternativeNames }) => name === wanted || alternativeNames.includes(wanted),
  )
  if (link) return { ifindex: link.ifindex, source: undefined }
  const names = links
    .filter(({ ifindex }) => ifindex !== loopbackIndex)
    .map(({ name, alternativeNames }) => [name, ...alternativeNames].join(' or '))
  return { type: 'absent', wanted, names }
}

async function findInterfaceLeadingTo(
  destinations: readonly Address[],
  host: HostNetwork,
): Promise<UplinkCandidate | undefined> {
  const routableDestinations = destinations.filter((destination) => !isUnroutable(destination))
  const lookups = await host.reader.lookUp(routableDestinations)
  for (const [index, { type, ifindex, source }] of lookups.entries()) {
    const hasRoute = type === 'link' || type === 'gateway'
    // Skip an interface without a usable address, such as the container bridge. Other hosts cannot reach this host
    // there.
    if (hasRoute && !hasRoutableAddress(ifindex, host)) continue
    if (hasRoute) return { ifindex, source }
    // The seed (bootstrap peer) may be this host itself. If so, choose the interface that has the seed's address,
    // because other hosts reach us there.
    const own = host.addresses.find((held) =>
      isSameAddress(held.address, routableDestinations[index]),
    )
    if (own && !isLoopback(own)) {
      return { ifindex: own.ifindex, source: firstStableAddressInNetwork(own, host).address }
    }
  }
  return undefined
}

/**
 * Returns the host's first stable address in the same network as `seedAddress`, or `seedAddress` if there is none. A
 * stable address is preferred because a floating address may move to another host.
 */
const firstStableAddressInNetwork = (
  seedAddress: KernelAddress,
  { addresses }: HostNetwork,
): KernelAddress =>
  addresses.find(
    ({ ifindex, address: own, length, isStable }) =>
      ifindex === seedAddress.ifindex &&
      own.family === seedAddress.address.family &&
      isStable &&
      length < addressBitLength(own.family) &&
      containsAddress(prefix(own.family, own.value, length), seedAddress.address),
  ) ?? seedAddress

const hasRoutableAddress = (ifindex: number, { addresses }: HostNetwork): boolean =>
  addresses.some((held) => held.ifindex === ifindex && !isUnroutable(held.address))

/**
 * Picks the only interface that has a global address. This is the fallback for a host without usable routes, as on an
 * isolated switch.
 */
function findOnlyUsableInterface(
  options: UplinkOptions,
  host: HostNetwork,
): UplinkCandidate | MissingUplinkReason | undefined {
  const usableLinks = host.links.filter(
    ({ ifindex, up, name }) =>
      up &&
      name !== options.bridge &&
      host.addresses.some(
        (held) => held.ifindex === ifindex && held.scope === 'global' && !isLoopback(held),
      ),
  )
  const lans = usableLinks.filter(({ kind }) => !virtualLinkKinds.has(kind))
  const bridges = usableLinks.filter((link) => isLanBridge(link, host.links))
  const candidates = [...lans, ...bridges]
  const [only] = candidates
  if (only === undefined) return undefined
  return candidates.length === 1
    ? { ifindex: only.ifindex, source: undefined }
    : { type: 'several', names: candidates.map(({ name }) => name) }
}

/** True for a bridge that has a LAN interface as a port, rather than only containers. */
export const isLanBridge = (
  { ifindex, kind }: LinkDetails,
  links: readonly LinkDetails[],
): boolean => kind === 'bridge' && links.some((port) => port.master === ifindex && isLanLink(port))

/** True for an interface that leads to a LAN. A veth does not count, because its other end may be a container. */
const isLanLink = ({ ifindex, kind }: LinkDetails): boolean =>
  ifindex !== loopbackIndex && kind !== 'veth' && !virtualLinkKinds.has(kind)

/**
 * Returns the names of the interfaces that may lead to routers rather than containers. The known uplink, whose
 * interface index is `uplinkIfindex`, is always included.
 */
export const possibleUplinkNames = (
  links: readonly LinkDetails[],
  uplinkIfindex: number,
): readonly string[] =>
  links
    .filter((link) => link.ifindex === uplinkIfindex || isLanLink(link) || isLanBridge(link, links))
    .map(({ name }) => name)

/**
 * Returns `source`, the source address that the kernel chose, if it is stable. IPv6 privacy addresses, for example, are
 * not.
 */
function sourceAddressIfStable(
  host: HostNetwork,
  source: Address | undefined,
  family: 4 | 6,
): Address | undefined {
  if (source?.family !== family) return undefined
  return host.addresses.some((held) => held.isStable && isSameAddress(held.address, source))
    ? source
    : undefined
}

/**
 * Picks an address of the interface. Prefers a permanent global address, then any global address, and then, for IPv6
 * only, a link-local one.
 */
function pickInterfaceAddress(
  host: HostNetwork,
  ifindex: number,
  family: 4 | 6,
): Address | undefined {
  const held = host.addresses.filter(
    (one) => one.ifindex === ifindex && one.address.family === family && !isUnroutable(one.address),
  )
  const global = held.filter((one) => one.scope === 'global' && !isLinkLocal(one.address))
  const best =
    global.find((one) => one.isStable) ?? global[0] ?? (family === 6 ? held[0] : undefined)
  return best?.address
}

const isLoopback = (held: KernelAddress): boolean => held.ifindex === loopbackIndex

const isSameAddress = (a: Address, b: Address | undefined): boolean =>
  b !== undefined && compareAddresses(a, b) === 0
