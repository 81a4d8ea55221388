/** Describes the state of a node. */

import type { PeerInfo, UnresponsiveNodeCounts } from '../../wire/proto/starling.ts'
import { formatDuration, formatLiveness } from './format.ts'

export const isUnresponsive = ({ self, liveness }: PeerInfo): boolean =>
  !self && liveness !== 'alive'

/** Formats a node's state, such as `this node`, `host down` or `connected, agrees`. */
export function formatPeerState(peer: PeerInfo): string {
  if (peer.self) return peer.draining ? 'this node, leaving' : 'this node'
  return isUnresponsive(peer) ? formatLiveness(peer.liveness) : formatConnectionState(peer)
}

/**
 * Like `formatPeerState`, but for an unresponsive node adds the duration and the nodes that report it: `host down 12 s
 * (h2, h5)`.
 */
export function formatPeerStateInDetail(peer: PeerInfo, nowMs: number): string {
  if (!isUnresponsive(peer)) return formatPeerState(peer)
  const { since, missedBy } = peer
  const reporters = missedBy.slice(0, 2).join(', ') + (missedBy.length > 2 ? ', ...' : '')
  return `${formatPeerState(peer)} ${formatDuration(nowMs - Date.parse(since))} (${reporters})`
}

export function formatConnectionState({ connected, digest, draining }: PeerInfo): string {
  if (!connected) return draining ? 'leaving' : 'not connected'
  const agrees =
    digest === 'equal' ? 'agrees' : digest === 'different' ? 'differs' : 'not compared yet'
  return `${draining ? 'leaving' : 'connected'}, ${agrees}`
}

/**
 * Counts the unresponsive nodes by state, such as `[2, 'hosts down']`. The worst state comes first, and states without
 * nodes are omitted.
 */
export function unresponsiveNodeCounts(
  missed: UnresponsiveNodeCounts,
): (readonly [number, string])[] {
  const { hostDown, agentDown, displaced, suspect } = missed
  const counts = [
    [hostDown, hostDown === 1 ? 'host down' : 'hosts down'],
    [agentDown, agentDown === 1 ? 'agent down' : 'agents down'],
    [displaced, 'displaced'],
    [suspect, 'suspect'],
  ] as const
  return counts.filter(([count]) => count > 0)
}
