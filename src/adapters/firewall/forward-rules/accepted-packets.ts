/** Describes the packets that starling's rules in other programs' chains accept, for iptables and nftables alike. */

import type { ForwardTableState } from '../../../core/kernel/tables/forward.ts'
import { isStarlingBridgeName } from '../../../core/text/device-names.ts'
import type { PacketMatch } from '../packet-match.ts'

export interface AcceptedPackets {
  /** Accepted ahead of the operator's rules. */
  readonly early: readonly PacketMatch[]
  /** Accepted before a blanket refusal. */
  readonly late: readonly PacketMatch[]
  /** The late packets to this host's containers. */
  readonly published: readonly PacketMatch[]
}

/** Without marks, the matches spell out what starling's table would have marked. */
export function listAcceptedPackets(state: ForwardTableState): AcceptedPackets {
  const { relay, cluster, announced, remoteSubnets, poolRanges, allowFrom = [] } = state
  const { inbound, outbound } = containerMatchesOf(state)
  if (state.usesMarks)
    return {
      early: [{ mark: 'early' }],
      late: [outbound, { mark: 'late' }],
      published: [{ ...inbound, mark: 'late' }],
    }
  const states = 'RELATED,ESTABLISHED'
  const published: PacketMatch[] = [
    { ...inbound, states: 'DNAT', notOriginallyTo: poolRanges },
    ...state.runtimeBridges.map((iif) => ({ ...inbound, iif, states: 'DNAT' }) as const),
  ]
  return {
    early: [
      { ...inbound, states },
      { ...inbound, ...outbound },
      ...(relay ? [{ iif: relay, oif: relay }] : []),
      { ...outbound, to: cluster },
      { ...inbound, from: cluster },
      ...[announced, allowFrom].flatMap((callers): PacketMatch[] => [
        { ...inbound, from: callers },
        { ...outbound, to: callers, states },
      ]),
      { from: allowFrom, to: remoteSubnets },
      { from: remoteSubnets, to: allowFrom, states },
    ],
    late: [
      outbound,
      ...published,
      { from: announced, to: cluster },
      { from: cluster, to: announced },
    ],
    published,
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
