/** Models the network around a simulated host, and finds the best path through it. */

import type { Address, Family } from '../../src/core/ip/address.ts'
import type { RouteTarget } from '../../src/core/kernel/route.ts'
import type { NodeRecord } from '../../src/core/records/record.ts'
import type { Random } from './random.ts'

export interface UnderlayConditions {
  /** True if the host's switch port drops packets whose source is a pool address. */
  readonly checksSources?: boolean
  /** True if tunnelled packets reach the host only over IPv6. */
  readonly blocksIpv4?: boolean
  /** The real path MTU. Larger packets are silently dropped, although the interface's MTU is 1,500. */
  readonly mtu?: number
  /** True if the host's firewall accepts only replies. */
  readonly dropsInput?: boolean
  /** The fraction of incoming path probes and probe replies that are lost. */
  readonly lossRate?: number
}

export const randomUnderlayConditions = (random: Random): UnderlayConditions => ({
  checksSources: random.chance(0.4),
  blocksIpv4: random.chance(0.2),
  dropsInput: random.chance(0.5),
  ...(random.chance(0.3) && { mtu: 1_350 + random.below(130) }),
  ...(random.chance(0.3) && { lossRate: 0.1 }),
})

export const linkMtu = 1_500

/** Returns the MTU of a route between hosts: the smallest MTU at either end of the path, minus any tunnel headers. */
export function pathMtu(target: RouteTarget, ends: readonly UnderlayConditions[]): number {
  const headers = target.type !== 'tunnel' ? 0 : target.far.family === 4 ? 36 : 56
  return Math.min(...ends.map(({ mtu = linkMtu }) => mtu)) - headers
}

interface Viewpoint {
  readonly own: NodeRecord | undefined
  readonly uplink: number
  readonly tunnel: number
  readonly conditionsAt?: (address: Address) => UnderlayConditions | undefined
}

/**
 * Returns the route target that an agent should choose for the host `other`, or undefined if that host advertises no
 * address in this family.
 */
export function expectedRouteTarget(
  { own, uplink, tunnel, conditionsAt }: Viewpoint,
  other: NodeRecord | undefined,
  family: Family,
): RouteTarget | undefined {
  const theirs = other?.nextHops ?? []
  const endsOf = (outer: Family) =>
    [own?.nextHops ?? [], theirs].map((hops) => hops.find((hop) => hop.family === outer))
  const [, nextHop] = endsOf(family)
  if (!nextHop) return undefined
  if (own?.wireguard && other?.wireguard)
    return { type: 'encrypted', ifindex: 0, source: undefined, mtu: 1_420 }
  const [here, there] = endsOf(4)
  const ends = [here, there].map((end) => (end && conditionsAt?.(end)) ?? {})
  // Simulated LANs are /16 networks, so two hosts share a LAN if the upper 16 bits of their addresses match.
  const isBeside = !here || !there || here.value >> 16n === there.value >> 16n
  const [near, far] = endsOf(ends.some(({ blocksIpv4 }) => blocksIpv4) ? 6 : 4)
  if (!near || !far || (isBeside && !ends.some(({ checksSources }) => checksSources))) {
    const direct = { type: 'via', nextHop, ifindex: uplink } as const
    const mtu = pathMtu(direct, ends)
    return mtu < linkMtu ? { ...direct, mtu } : direct
  }
  const wrapped = { type: 'tunnel', id: 0, near, far, ifindex: tunnel, source: undefined } as const
  return { ...wrapped, mtu: Math.min(pathMtu(wrapped, ends), far.family === 4 ? 1_450 : 1_430) }
}

/** The address of the host that a route leads to. */
export const remoteHostAddressOf = (target: RouteTarget | undefined): Address | undefined =>
  target?.type === 'via' ? target.nextHop : target?.type === 'tunnel' ? target.far : undefined

/** True if the route target leads to the host whose addresses are `theirs`. */
export const isRouteToHost = (
  target: RouteTarget | undefined,
  theirs: readonly Address[],
): boolean => theirs.some(({ text }) => text === remoteHostAddressOf(target)?.text)
