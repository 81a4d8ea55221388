/** Describes the packets that starling's rules in other programs' chains accept, for iptables and nftables alike. */

import type { ForwardTableState } from '../../../core/kernel/tables/forward.ts'
import type { ForwardMark } from '../../../core/kernel/tables/forward-marks.ts'
import { isStarlingBridgeName } from '../../../core/text/device-names.ts'
import type { PacketMatch } from '../packet-match.ts'

export interface AcceptedPackets {
  /** Accepted ahead of the operator's rules. */
  readonly early: readonly PacketMatch[]
  /** Accepted before a blanket refusal. So are the containers' own packets, as far as `planLateChains` allows. */
  readonly late: readonly PacketMatch[]
  /** The late packets to this host's containers. */
  readonly published: readonly PacketMatch[]
  /** The early and late packets that may neither come from a container of this host nor go to one. */
  readonly passing: readonly PacketMatch[]
}

/** Without marks, the matches spell out what starling's table would have marked. */
export function listAcceptedPackets(state: ForwardTableState): AcceptedPackets {
  const {
    relay,
    cluster,
    announced,
    remoteSubnets,
    poolRanges,
    markCarrier,
    allowFrom = [],
  } = state
  const { inbound, outbound } = containerMatchesOf(state)
  // A packet without a connection carries its mark itself.
  const marked = (mark: ForwardMark): PacketMatch[] | undefined =>
    markCarrier &&
    [...new Set([markCarrier, 'packet'] as const)].map((carrier) => ({ mark: [mark, carrier] }))
  const relayed = relay ? [{ iif: relay, oif: relay }] : []
  const earlyPassing = marked('early') ?? [
    { from: allowFrom, to: remoteSubnets },
    { from: remoteSubnets, to: allowFrom, isReply: true },
  ]
  const latePassing = marked('late') ?? [
    { from: announced, to: cluster },
    { from: cluster, to: announced },
  ]
  const ofContainers: PacketMatch[] = [
    { ...inbound, ...outbound },
    { ...outbound, to: cluster },
    { ...inbound, from: cluster },
    ...[announced, allowFrom].flatMap((callers): PacketMatch[] => [
      { ...inbound, from: callers },
      { ...outbound, to: callers, isReply: true },
    ]),
  ]
  const published: PacketMatch[] = [
    { ...inbound, state: 'ESTABLISHED' },
    { ...inbound, state: 'DNAT', notOriginallyTo: poolRanges },
    ...state.runtimeBridges.map((iif) => ({ ...inbound, iif, state: 'DNAT' }) as const),
  ]
  return {
    early: [
      ...earlyPassing,
      { ...inbound, isReply: true },
      { ...inbound, state: 'RELATED' },
      ...(markCarrier ? [] : [...relayed, ...ofContainers]),
    ],
    late: [...published, ...latePassing],
    published,
    passing: [...earlyPassing, ...latePassing, ...relayed],
  }
}

/** Matches packets to and from this host's containers. The operator's own bridge may also carry other machines. */
export const containerMatchesOf = ({
  bridge,
  subnets,
}: ForwardTableState): Record<'inbound' | 'outbound', PacketMatch> =>
  isStarlingBridgeName(bridge)
    ? { inbound: { oif: bridge }, outbound: { iif: bridge } }
    : { inbound: { oif: bridge, to: subnets }, outbound: { iif: bridge, from: subnets } }
