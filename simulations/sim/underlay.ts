/** Models the network around a simulated host, and finds the best path through it. */

import type { Address, Family } from '../../src/core/ip/address.ts'
import type { RouteTarget } from '../../src/core/kernel/route.ts'
import type { NodeRecord } from '../../src/core/records/record.ts'
import type { Random } from './random.ts'

export interface UnderlayConditions {
  /** True if the host's switch port drops packets whose source is a pool address. */
  readonly dropsPoolSources?: boolean
  /** True if tunnelled packets reach the host only over IPv6. */
  readonly blocksIpv4?: boolean
  /** The real path MTU. Larger packets are silently dropped, although the interface's MTU is 1,500. */
  readonly mtu?: number
  /** True if the host's firewall accepts only replies. */
  readonly acceptsOnlyReplies?: boolean
  /** The fraction of incoming path probes and probe replies that are lost. */
  readonly lossRate?: number
}

export const randomUnderlayConditions = (random: Random): UnderlayConditions => ({
  dropsPoolSources: random.chance(0.4),
  blocksIpv4: random.chance(0.2),
  acceptsOnlyReplies: random.chance(0.5),
  ...(random.chance(0.3) && { mtu: 1_350 + random.below(130) }),
  ...(random.chance(0.3) && { lossRate: 0.1 }),
})

export const linkMtu = 1_500

/** Returns the MTU of a route between hosts: the smallest MTU at either end of the path, minus any tunnel headers. */
export function pathMtu(target: RouteTarget, ends: readonly UnderlayConditions[]): number {
  const headers = target.type !== 'tunnel' ? 0 : target.far.family === 4 ? 36 : 56
  return Math.min(...ends.map(({ mtu = linkMtu }) => mtu)) - headers
}

interface LocalHostState {
  readonly ownRecord: NodeRecord | undefined
  readonly uplinkIfindex: number
  readonly tunnelIfindex: number
  readonly conditionsAt?: (address: Address) => UnderlayConditions | undefined
}

/**
 * Returns the route target that an agent should choose for the host `other`, or undefined if that host advertises no
 * address in this family.
 */
export function expectedRouteTarget(
  { ownRecord, uplinkIfindex, tunnelIfindex, conditionsAt }: LocalHostState,
  other: NodeRecord | undefined,
  family: Family,
): RouteTarget | undefined {
  const theirs = other?.nextHops ?? []
  const endsOf = (outer: Family) =>
    [ownRecord?.nextHops ?? [], theirs].map((hops) => hops.find((hop) => hop.family === outer))
  const [, nextHop] = endsOf(family)
  if (!nextHop) return undefined
  if (ownRecord?.wireguard && other?.wireguard)
    return { type: 'encrypted', ifindex: 0, source: undefined, mtu: 1_420 }
  const [here, there] = endsOf(4)
  const ends = [here, there].map((end) => (end && conditionsAt?.(end)) ?? {})
  // Simulated LANs are /16 networks, so two hosts share a LAN if the upper 16 bits of their addresses match.
  const isSameLan = !here || !there || here.value >> 16n === there.value >> 16n
  const [near, far] = endsOf(ends.some(({ blocksIpv4 }) => blocksIpv4) ? 6 : 4)
  if (!near || !far || (isSameLan && !ends.some(({ dropsPoolSources }) => dropsPoolSources))) {
    const direct = { type: 'via', nextHop, ifindex: uplinkIfindex } as const
    const mtu = pathMtu(direct, ends)
    return mtu < linkMtu ? { ...direct, mtu } : direct
  }
  const tunnelled = {
    type: 'tunnel',
    id: 0,
    near,
    far,
    ifindex: tunnelIfindex,
    source: undefined,
  } as const
  return { ...tunnelled, mtu: Math.min(pathMtu(tunnelled, ends), far.family === 4 ? 1_450 : 1_430) }
}

/** The address of the host that a route leads to. */
export const remoteHostAddressOf = (target: RouteTarget | undefined): Address | undefined =>
  target?.type === 'via' ? target.nextHop : target?.type === 'tunnel' ? target.far : undefined

/** True if the route target leads to the host whose addresses are `hostAddresses`. */
export const isRouteToHost = (
  target: RouteTarget | undefined,
  hostAddresses: readonly Address[],
): boolean => hostAddresses.some(({ text }) => text === remoteHostAddressOf(target)?.text)
