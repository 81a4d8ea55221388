/** Finds the bridge port that each lease belongs to. A port is never reassigned to another container. */

import { type BridgePort, containerKey, type Lease } from '../../../../core/addresses/lease.ts'
import { memoized } from '../../../../core/step/memoized.ts'

export interface ObservedBridgeAndPorts {
  readonly bridge: 'absent' | 'unfiltered' | 'filtered'
  /** The bridge's MAC address. */
  readonly mac?: string
  readonly hasNetfilter: boolean
  readonly hasIpvs: boolean
  readonly ports: readonly ObservedBridgePort[]
  /** MAC addresses found by ARP or NDP, for leases that were granted without one. */
  readonly answers: readonly { readonly address: string; readonly mac: string }[]
}

export interface ObservedBridgePort {
  readonly name: string
  /**
   * True if the port is a veth. Any other kind of port, such as a virtual machine's tap device, was attached by the
   * operator.
   */
  readonly isVeth: boolean
  /**
   * The MAC address of the veth's container end. If the container has a lease, this value may be up to a minute out of
   * date.
   */
  readonly mac?: string
  /**
   * The IP addresses that are reached through this bridge port and lie in this host's subnets. Set only if the port is
   * not a veth.
   */
  readonly addresses?: readonly string[]
  /**
   * The host's other interfaces that lead into the same network namespace as this bridge port. A container has them if
   * it is attached to several networks.
   */
  readonly siblings: readonly string[]
}

export function matchLeasesToNewBridgePorts(
  leases: readonly Lease[],
  { ports, answers }: ObservedBridgeAndPorts,
): (readonly [Lease, BridgePort])[] {
  const present = portNamesOf(ports)
  const isBound = ({ port }: Lease): boolean => port !== undefined && present.has(port.name)
  const macOf = (lease: Lease) =>
    lease.mac || answers.find(({ address }) => address === lease.address.text)?.mac
  // Sort the leases whose MAC address came from the container runtime to the front, so that they are matched to bridge
  // ports first. The runtime is more trustworthy than an ARP or NDP reply.
  const unbound = leases
    .filter((lease) => !isBound(lease))
    .sort((a, b) => b.mac.length - a.mac.length)
  if (unbound.length === 0) return []
  // A host may have a thousand bridge ports, so index only the MAC addresses that we are looking for.
  const wanted = new Set(unbound.map(macOf))
  const candidates = new Map(
    ports.filter(({ mac }) => wanted.has(mac)).map((port) => [port.name, port]),
  )
  const byMac = new Map<string, Lease>()
  for (const lease of leases) {
    if (!lease.port) continue
    candidates.delete(lease.port.name)
    if (wanted.has(lease.port.mac) && isBound(lease)) byMac.set(lease.port.mac, lease)
  }
  const free = Map.groupBy(candidates.values(), ({ mac }) => mac)
  return unbound.flatMap((lease) => {
    const mac = macOf(lease)
    if (!mac) return []
    const holder = byMac.get(mac)
    if (holder)
      return holder.port && maySharePort(holder, lease) ? [[lease, holder.port] as const] : []
    const [seen, rival] = free.get(mac) ?? []
    if (!seen || rival) return []
    const port = { name: seen.name, mac }
    byMac.set(mac, { ...lease, port })
    return [[lease, port] as const]
  })
}

const portNamesOf = memoized(
  (ports: readonly ObservedBridgePort[]) => new Set(ports.map(({ name }) => name)),
)

/**
 * True if two leases may use the same bridge port, because they belong to the same container. Also true if both are
 * manual or gRPC leases, which do not identify their container.
 */
const maySharePort = (a: Lease, b: Lease): boolean =>
  containerKey(a) === containerKey(b) ||
  [a, b].every(({ attachment: { door } }) => door === 'manual' || door === 'grpc')
