/**
 * Lists the candidate paths between two hosts, best first. Both hosts independently compute the same order and the
 * same path ids.
 */

import {
  type Address,
  compareAddresses,
  type Family,
  includesAddress,
  isLinkLocal,
} from '../ip/address.ts'
import { containsAddress, type Prefix } from '../ip/prefix.ts'
import type { Link, RouteTarget } from '../kernel/route.ts'
import { areSeparatedByNat } from '../records/nat-sites.ts'
import type { NodeId, UnderlayInfo } from '../records/record.ts'
import type { NoTunnelReason } from './path-view.ts'

/** A possible path to another host. `mtu` is the largest packet that the interfaces at both ends allow. */
export type PathCandidate = { readonly id: string; readonly mtu: number } & (
  | { readonly kind: 'direct'; readonly nextHop: Address; readonly ifindex: number }
  | { readonly kind: 'vxlan'; readonly near: Address; readonly far: Address }
  /**
   * A path through WireGuard. `endpoints` is empty if we must wait for the remote host to contact us. `ifindex` is the
   * WireGuard device's index, or 0 while that device is missing or down.
   */
  | {
      readonly kind: 'wireguard'
      readonly far: Address
      readonly ifindex: number
      readonly endpoints: readonly Address[]
    }
  | {
      readonly kind: 'relay'
      readonly far: Address
      readonly ifindex: number
      readonly relay: NodeId
    }
)

export type EncryptedPathCandidate = Extract<PathCandidate, { kind: 'wireguard' | 'relay' }>

/**
 * The tunnel's overhead in bytes, by outer address family. It covers the IP, UDP and VXLAN-GPE headers, plus 14 bytes
 * that the kernel reserves for an Ethernet header.
 */
export const tunnelOverheadBytesByFamily = { 4: 50, 6: 70 } as const
/**
 * WireGuard's overhead per packet, in bytes. It always allows for an outer IPv6 header, because a peer may roam from
 * IPv4 to IPv6.
 */
export const wireguardOverheadBytes = 80
export const minimumMtuByFamily = { 4: 576, 6: 1_280 } as const
/** The upper limit on a path's MTU, because a probe must fit into one UDP datagram. */
const mtuMax = 65_000

export function directPathCandidate(
  nextHop: Address,
  link: Link,
  there: UnderlayInfo,
): PathCandidate {
  const mtu = Math.min(
    link.mtu,
    Math.max(minimumMtuByFamily[nextHop.family], smallestUplinkMtu(there)),
  )
  return { kind: 'direct', id: 'direct', nextHop, ifindex: link.ifindex, mtu }
}

/** Returns the tunnels that can carry packets of this address family. If there are none, returns the reason. */
export function tunnelPathCandidates(
  family: Family,
  { here, there }: Record<'here' | 'there', UnderlayInfo>,
): PathCandidate[] | NoTunnelReason {
  if (!here.tunnel) return 'off'
  if (!there.tunnel) return 'not-offered'
  if (there.tunnel.port !== here.tunnel.port) return 'other-port'
  const ours = tunnelEndpointsOf(here)
  const theirs = tunnelEndpointsOf(there)
  const pairs = ours
    .flatMap((own, a) =>
      theirs.map((far, b) => ({ own, far, rank: a + b, tie: here.origin < there.origin ? a : b })),
    )
    // Skip addresses that exist on both hosts, since they cannot lead from one to the other. For example, all Vagrant
    // VMs have the same address on their first interface.
    .filter(
      ({ own, far }) =>
        own.family === far.family && !includesAddress(ours, far) && !includesAddress(theirs, own),
    )
    .sort((a, b) => a.rank - b.rank || a.tie - b.tie)
  if (pairs.length === 0) return 'no-address'
  const fitting = pairs.flatMap(({ own, far }): PathCandidate[] => {
    const mtu = smallestUplinkMtu(here, there) - tunnelOverheadBytesByFamily[far.family]
    const near = includesAddress(here.paths?.publicAddresses ?? [], own)
      ? addressBehindNat(own, here)
      : own
    const id = [own.text, far.text].sort().join(' ')
    return near && mtu >= minimumMtuByFamily[family] ? [{ kind: 'vxlan', id, near, far, mtu }] : []
  })
  return fitting.length > 0 ? fitting : 'mtu'
}

export interface WireguardPathContext {
  readonly ifindex: number
  /** True if the other host's advertised address is in a directly connected network. */
  readonly isOnLink: boolean
  /** The address at which we reached the peer, if it differs from the address in the peer's record. */
  readonly dialledAt?: Address | undefined
  underlayOf(node: NodeId): UnderlayInfo | undefined
}

/**
 * Returns the encrypted paths between two hosts, best first.
 *
 * Hosts behind different NATs communicate through a relay node. Two public hosts with a common address family never
 * use a relay, because a relay sees the plaintext.
 */
export function encryptedPathCandidates(
  family: Family,
  { here, there }: Record<'here' | 'there', UnderlayInfo>,
  facts: WireguardPathContext,
): EncryptedPathCandidate[] | 'no-relay' | 'no-address' {
  // Never go below the address family's minimum MTU. That works even on an uplink with a small MTU, because WireGuard's
  // outer packets may be fragmented.
  const mtu = Math.max(
    minimumMtuByFamily[family],
    smallestUplinkMtu(here, there) - wireguardOverheadBytes,
  )
  const { ifindex, underlayOf } = facts
  const far = there.nat?.outside ?? tunnelEndpointsOf(there)[0]
  const relayCandidates = (relays: readonly NodeId[]): EncryptedPathCandidate[] =>
    relays.flatMap((relay) =>
      far ? { kind: 'relay', id: `relay ${relay}`, mtu, ifindex, far, relay } : [],
    )
  if (here.nat && there.nat && areSeparatedByNat(here, there)) {
    const best = relayCandidates(commonRelays(here, there).slice(0, 1))
    return best.length > 0 ? best : 'no-relay'
  }
  const ends = directWireguardEndpoints({ here, there }, facts)
  const direct = ends && ({ kind: 'wireguard', id: 'wireguard', mtu, ifindex, ...ends } as const)
  if (!here.nat && !there.nat && hasCommonIpFamily(here, there))
    return direct ? [direct] : 'no-address'
  const joinsBoth = (node: NodeId) => {
    const relay = underlayOf(node)
    return (
      relay && [here, there].every((end) => end.origin !== node && hasCommonIpFamily(end, relay))
    )
  }
  const all = [
    ...(direct ? [direct] : []),
    ...relayCandidates(commonRelays(here, there).filter(joinsBoth)),
  ]
  return all.length > 0 ? all : 'no-address'
}

function directWireguardEndpoints(
  { here, there }: Record<'here' | 'there', UnderlayInfo>,
  { isOnLink, dialledAt }: WireguardPathContext,
): { readonly far: Address; readonly endpoints: readonly Address[] } | undefined {
  const isApart = areSeparatedByNat(here, there)
  if (isApart && there.nat)
    return hasCommonIpFamily(here, there) ? { far: there.nat.outside, endpoints: [] } : undefined
  const ours = tunnelEndpointsOf(here)
  const isNear = (one: Address) =>
    Number(isOnLink && !isApart && includesAddress(there.nextHops, one))
  const listed = tunnelEndpointsOf(there)
    .filter((one) => ours.some((own) => own.family === one.family) && one.text !== dialledAt?.text)
    .sort((a, b) => isNear(b) - isNear(a))
  const endpoints = [...(dialledAt ? [dialledAt] : []), ...listed].filter(
    (one) => !includesAddress(ours, one),
  )
  const [far] = endpoints
  return far && { far, endpoints }
}

export function ipFamiliesOf(host: UnderlayInfo): Set<Family> {
  const outside = host.nat ? [host.nat.outside] : []
  return new Set([...tunnelEndpointsOf(host), ...outside].map(({ family }) => family))
}

export const hasCommonIpFamily = (a: UnderlayInfo, b: UnderlayInfo): boolean =>
  [...ipFamiliesOf(a)].some((family) => ipFamiliesOf(b).has(family))

/**
 * Returns the relays that both hosts accept, best first. A host accepts the relays that it lists, or any relay if it
 * lists none and is not behind NAT. Both hosts compute the same result, so they need not negotiate.
 */
export function commonRelays(...hosts: readonly [UnderlayInfo, UnderlayInfo]): readonly NodeId[] {
  const lists = hosts.flatMap(({ nat, wireguard }) =>
    nat || wireguard?.relays.length ? [wireguard?.relays ?? []] : [],
  )
  const [a = [], b = a] = lists
  const rank = (relay: NodeId) => a.indexOf(relay) + b.indexOf(relay)
  // Sort the relays by the sum of their positions in both lists, and break ties in favour of the higher id. Both lists
  // start out in id order, so two relays tie only if a host has demoted the lower id as faulty.
  return a
    .filter((relay) => b.includes(relay))
    .sort((x, y) => rank(x) - rank(y) || (x < y ? 1 : -1))
}

/** True if a single fault would break both candidate paths: they are of the same kind, or both use WireGuard. */
export const hasCommonPointOfFailure = (
  a: PathCandidate | undefined,
  b: PathCandidate | undefined,
): boolean => a?.kind === b?.kind || (isEncrypted(a) && isEncrypted(b))

export const isEncrypted = (
  candidate: PathCandidate | undefined,
): candidate is EncryptedPathCandidate =>
  candidate?.kind === 'wireguard' || candidate?.kind === 'relay'

/** The addresses at which a tunnel can reach the host, best first. */
export function tunnelEndpointsOf({
  nextHops,
  paths,
}: Pick<UnderlayInfo, 'nextHops' | 'paths'>): Address[] {
  const { publicAddresses = [], alternates = [] } = paths ?? {}
  const mapped = publicAddresses.filter((one) => addressBehindNat(one, { nextHops }))
  return [...mapped, ...nextHops.toSorted(compareAddresses), ...alternates].filter(
    (one, at, all) => !isLinkLocal(one) && !includesAddress(all.slice(0, at), one),
  )
}

/**
 * True if the prefix contains the address at which other nodes reach `host`, so that the agents' own connections
 * depend on the prefix.
 */
export const prefixContainsHostAddress = (prefix: Prefix, host: UnderlayInfo): boolean =>
  (host.nat ? [host.nat.outside] : tunnelEndpointsOf(host).slice(0, 1)).some((one) =>
    containsAddress(prefix, one),
  )

/** The smallest MTU of these hosts' uplinks. */
export const smallestUplinkMtu = (...hosts: readonly UnderlayInfo[]): number =>
  Math.min(mtuMax, ...hosts.map(({ paths }) => paths?.mtu || mtuMax))

export function matchesRouteTarget(
  candidate: PathCandidate,
  target: RouteTarget | undefined,
): boolean {
  if (candidate.kind === 'direct') return target?.type === 'via'
  if (isEncrypted(candidate)) return target?.type === 'encrypted'
  const { near, far } = candidate
  return target?.type === 'tunnel' && target.near.text === near.text && target.far.text === far.text
}

/**
 * Given a host's public address under 1:1 NAT, returns the host's own address behind the NAT. That is the entry of
 * `nextHops` that has the same IP family and is not link-local.
 */
const addressBehindNat = (
  { family }: Address,
  { nextHops }: Pick<UnderlayInfo, 'nextHops'>,
): Address | undefined => nextHops.find((hop) => hop.family === family && !isLinkLocal(hop))
