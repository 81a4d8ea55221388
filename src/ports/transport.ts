/**
 * The interface for connections between agents. Implementations dial peers and decode messages, but know nothing about
 * how subnets are claimed.
 */

import type { NodeId, SignedEntry } from '../core/records/record.ts'
import type { DesiredPeerConnection, GossipVerdict } from '../core/vocabulary/effect.ts'
import type { AgentEvent, DiscoveredHost } from '../core/vocabulary/event.ts'
import type { SyncMessage } from '../core/vocabulary/sync-message.ts'

export type TransportEvent = Extract<
  AgentEvent,
  {
    type:
      | 'peer-connected'
      | 'peer-disconnected'
      | 'peer-overdue'
      | 'starved'
      | 'peer-probed'
      | 'dialled-back'
      | 'seeds-are-self'
      | 'self-met'
      | 'peer-refused'
      | 'gossip-received'
      | 'sync-received'
      | 'digest-received'
      | 'problem-reported'
  }
>

export interface Transport {
  /**
   * Starts listening, and rejects only if that is impossible. Implementations guarantee that:
   * - A peer's events begin with one `peer-connected` and end with one `peer-disconnected`.
   * - Delivered records and tombstones have valid signatures.
   * - Malformed input never throws and is never delivered.
   * - All queues are bounded.
   */
  start(deliver: (event: TransportEvent) => void): Promise<void>
  /** While online, the transport keeps dialling the seeds. Going offline closes all connections and stops dialling. */
  setOnline(isOnline: boolean): void
  /**
   * Gossips a signed record or tombstone to all peers. A record is also sent directly to new peers that gossip does not
   * reach yet. Failures are ignored, because anti-entropy repairs them.
   */
  publish(entry: SignedEntry): void
  /** Reports the result of validating a gossip message. Only accepted messages are forwarded. */
  reportVerdict(id: number, verdict: GossipVerdict): void
  /** Sends a message, preserving the order per peer. Drops it if the peer has disconnected or its queue is full. */
  send(peer: NodeId, message: SyncMessage): void
  setDigest(root: string): void
  /**
   * Sets the complete list of peers to stay connected to. In each pair, the node with the lower id redials, with a
   * backoff of up to 10 s.
   */
  setWantedPeers(peers: readonly DesiredPeerConnection[]): void
  /**
   * Replaces the list of agents discovered on the LAN. The transport keeps dialling each agent until it connects, as
   * it does with seeds. Addresses outside the `dialNetworks` setting are not dialled.
   */
  setDiscoveredHosts(neighbours: readonly DiscoveredHost[]): void
  /**
   * Tests a peer by opening a new connection, even if one exists, and emits `peer-probed` within a second or two. If
   * the peer does not respond, its existing connection is closed before that event.
   */
  probe(peer: NodeId, addresses: readonly string[]): void
  /**
   * Tests whether a peer accepts a new connection, and emits `dialled-back` with the result. Unlike `probe`, it always
   * keeps the existing connection and discards the new one.
   */
  dialBack(peer: NodeId, addresses: readonly string[]): void
  disconnect(peer: NodeId): void
  stop(): Promise<void>
}
