/** Connections between agents. Adapters dial and decode, but know nothing about claims. */

import type { GossipVerdict, WantedPeer } from '../core/effect.ts'
import type { DiscoveredHost, Event } from '../core/event.ts'
import type { Entry, NodeId } from '../core/records/record.ts'
import type { SyncMessage } from '../core/sync-message.ts'

export type TransportEvent = Extract<
  Event,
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
   * Starts to listen. Rejects only if that is impossible. Each peer has one `peer-connected` before anything else and
   * one `peer-disconnected` at the end. The signatures of delivered entries are valid. Malformed input never throws and
   * never reaches the core. All queues are bounded.
   */
  start(deliver: (event: TransportEvent) => void): Promise<void>
  /** While online, the transport keeps dialling the seeds. Going offline closes all connections and stops dialling. */
  goOnline(isOnline: boolean): void
  /**
   * Publishes the entry to all peers. New peers that gossip does not cover yet get records directly. Failures are
   * ignored, because anti-entropy repairs them.
   */
  publish(entry: Entry): void
  /** Reports the result of validating a gossip message. Only accepted messages are forwarded. */
  reportVerdict(id: number, verdict: GossipVerdict): void
  /** Sends a message, preserving the order per peer. Drops it if the peer has disconnected or its queue is full. */
  send(peer: NodeId, message: SyncMessage): void
  digest(root: string): void
  /**
   * Sets the complete list of peers to stay connected to. In each pair, the node with the lower id redials, with a
   * backoff of up to 10 s.
   */
  connect(peers: readonly WantedPeer[]): void
  /**
   * Sets the complete list of discovered neighbours. Like seeds, they are dialled until connected, if `dialNetworks`
   * allows it.
   */
  seek(neighbours: readonly DiscoveredHost[]): void
  /**
   * Tests a peer by opening a new connection, even if one exists, and emits `peer-probed` within a second or two. A
   * peer that does not respond is disconnected first.
   */
  probe(peer: NodeId, addresses: readonly string[]): void
  /** Like `probe`, but always keeps the existing connection and discards the new one. Emits `dialled-back`. */
  dialBack(peer: NodeId, addresses: readonly string[]): void
  disconnect(peer: NodeId): void
  stop(): Promise<void>
}
