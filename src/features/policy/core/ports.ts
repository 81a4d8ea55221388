/** Finds the port of the bridge that each lease belongs to. A port never changes to another container. */

import { type BridgePort, containerKey, type Lease } from '../../../core/addresses/lease.ts'

export interface Links {
  readonly bridge: 'absent' | 'unfiltered' | 'filtered'
  readonly hasNetfilter: boolean
  readonly hasIpvs: boolean
  readonly ports: readonly SeenPort[]
  /** The hardware addresses that answer for leases which came without one. */
  readonly answers: readonly { readonly address: string; readonly mac: string }[]
}

export interface SeenPort {
  readonly name: string
  /** Only the operator attaches other kinds of links, such as the tap of a virtual machine. */
  readonly isVeth: boolean
  /** The hardware address of its other end. It may be a minute old if the port has a lease. */
  readonly mac?: string
  /** For a link other than a veth: the addresses of this host's subnets that neighbours behind it use. */
  readonly addresses?: readonly string[]
  /** The host's other links into the same network namespace. */
  readonly siblings: readonly string[]
}

export function newPorts(
  leases: readonly Lease[],
  { ports, answers }: Links,
): (readonly [Lease, BridgePort])[] {
  const present = new Set(ports.map(({ name }) => name))
  const isBound = ({ port }: Lease): boolean => port !== undefined && present.has(port.name)
  const bound = leases.filter(isBound)
  if (bound.length === leases.length) return []
  const taken = new Set(bound.map(({ port }) => port?.name))
  const free = Map.groupBy(
    ports.filter(({ name }) => !taken.has(name)),
    ({ mac }) => mac,
  )
  const byMac = new Map(bound.map((lease) => [lease.port?.mac, lease]))
  // The runtime's word counts before that of whoever answers on the bridge.
  const unbound = leases
    .filter((lease) => !isBound(lease))
    .sort((a, b) => b.mac.length - a.mac.length)
  return unbound.flatMap((lease) => {
    const mac = lease.mac || answers.find(({ address }) => address === lease.address.text)?.mac
    if (!mac) return []
    const holder = byMac.get(mac)
    if (holder) return holder.port && mayShare(holder, lease) ? [[lease, holder.port] as const] : []
    const [seen, rival] = free.get(mac) ?? []
    if (!seen || rival) return []
    const port = { name: seen.name, mac }
    byMac.set(mac, { ...lease, port })
    return [[lease, port] as const]
  })
}

/** Leases that no runtime asked for do not show whether they belong together. */
const mayShare = (a: Lease, b: Lease): boolean =>
  containerKey(a) === containerKey(b) ||
  [a, b].every(({ attachment: { door } }) => door === 'manual' || door === 'grpc')
