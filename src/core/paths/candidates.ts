/** Lists the possible paths between two hosts, best first. Both hosts come to the same order and the same ids. */

import type { NodeRecord } from '../cluster/record.ts'
import type { Link, RouteTarget } from '../host/route.ts'
import type { Address, Family } from '../ip/address.ts'
import { compareAddresses, isLinkLocal } from '../ip/address.ts'
import type { TunnelLack } from './findings.ts'

/** `mtu`: the largest packet that the interfaces at both ends take. */
export type Candidate = { readonly id: string; readonly mtu: number } & (
  | { readonly kind: 'direct'; readonly nextHop: Address; readonly ifindex: number }
  | { readonly kind: 'vxlan'; readonly near: Address; readonly far: Address }
)

/** The fields of a record that describe its host's place in the underlay. */
export type Underlay = Pick<NodeRecord, 'origin' | 'nextHops' | 'tunnel' | 'paths'>

/** By outer family: IP, UDP and VXLAN-GPE headers, and 14 bytes that the kernel reserves for an Ethernet header. */
export const tunnelOverhead = { 4: 50, 6: 70 } as const
export const mtuMin = { 4: 576, 6: 1_280 } as const
/** A probe is one UDP datagram. */
const mtuMax = 65_000

export function directCandidate(nextHop: Address, link: Link, there: Underlay): Candidate {
  const mtu = Math.min(link.mtu, Math.max(mtuMin[nextHop.family], uplinkMtu(there)))
  return { kind: 'direct', id: 'direct', nextHop, ifindex: link.ifindex, mtu }
}

/** Returns the tunnels that can carry packets of this family, or the reason for having none. */
export function tunnelCandidates(
  family: Family,
  { here, there }: Record<'here' | 'there', Underlay>,
): Candidate[] | TunnelLack {
  if (!here.tunnel) return 'off'
  if (!there.tunnel) return 'not-offered'
  if (there.tunnel.port !== here.tunnel.port) return 'other-port'
  // An agent without `paths` knows only next hops.
  const ours = endpointsOf(there.paths ? here : { nextHops: here.nextHops })
  const theirs = endpointsOf(there)
  const pairs = ours
    .flatMap((own, a) =>
      theirs.map((far, b) => ({ own, far, rank: a + b, tie: here.origin < there.origin ? a : b })),
    )
    // An address that both hosts have, as on Vagrant's first interface, leads nowhere.
    .filter(({ own, far }) => own.family === far.family && !has(ours, far) && !has(theirs, own))
    .sort((a, b) => a.rank - b.rank || a.tie - b.tie)
  if (pairs.length === 0) return 'no-address'
  const fitting = pairs.flatMap(({ own, far }): Candidate[] => {
    const mtu = uplinkMtu(here, there) - tunnelOverhead[far.family]
    const near = has(here.paths?.publicAddresses ?? [], own) ? nextHopFor(own, here) : own
    const id = [own.text, far.text].sort().join(' ')
    return near && mtu >= mtuMin[family] ? [{ kind: 'vxlan', id, near, far, mtu }] : []
  })
  return fitting.length > 0 ? fitting : 'mtu'
}

/** The addresses at which a tunnel can reach the host, best first. */
export function endpointsOf({ nextHops, paths }: Pick<Underlay, 'nextHops' | 'paths'>): Address[] {
  const { publicAddresses = [], alternates = [] } = paths ?? {}
  const mapped = publicAddresses.filter((one) => nextHopFor(one, { nextHops }))
  return [...mapped, ...nextHops.toSorted(compareAddresses), ...alternates].filter(
    (one, at, all) => !isLinkLocal(one) && !has(all.slice(0, at), one),
  )
}

/** The smallest MTU of these hosts' uplinks. */
export const uplinkMtu = (...hosts: readonly Underlay[]): number =>
  Math.min(mtuMax, ...hosts.map(({ paths }) => paths?.mtu || mtuMax))

export function isTargetOf(candidate: Candidate, target: RouteTarget | undefined): boolean {
  if (candidate.kind === 'direct') return target?.type === 'via'
  const { near, far } = candidate
  return target?.type === 'tunnel' && target.near.text === near.text && target.far.text === far.text
}

/** NAT turns the next hop into the public address of its family. */
const nextHopFor = (
  { family }: Address,
  { nextHops }: Pick<Underlay, 'nextHops'>,
): Address | undefined => nextHops.find((hop) => hop.family === family && !isLinkLocal(hop))

const has = (all: readonly Address[], { text }: Address): boolean =>
  all.some((one) => one.text === text)
