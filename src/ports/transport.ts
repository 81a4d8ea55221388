/** Connections between agents. Adapters dial and decode, but know nothing about claims. */

import type { Verdict, WantedPeer } from '../core/effect.ts'
import type { Event, Neighbour } from '../core/event.ts'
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
  /** Online, it keeps dialling the seeds. Offline, it closes all connections and makes no new ones. */
  goOnline(isOnline: boolean): void
  /**
   * Sends the entry to all peers at once. Those that gossip does not reach yet get a record as a delta. Failures are
   * silent, because anti-entropy repairs them.
   */
  publish(entry: Entry): void
  /** Ends the validation of a gossip message. Only accepted ones are forwarded. */
  judge(id: number, verdict: Verdict): void
  /** Keeps the order per peer. Drops the message if the peer is gone or its queue is full. */
  send(peer: NodeId, message: SyncMessage): void
  digest(root: string): void
  /** Takes the complete list. The lower of the two ids keeps redialling, with a backoff of up to 10 s. */
  connect(peers: readonly WantedPeer[]): void
  /** Takes the complete list. Like seeds, these are dialled until they are connected, if `dialNetworks` allows it. */
  seek(neighbours: readonly Neighbour[]): void
  /**
   * Makes a new connection to the peer, even if there is one, and answers with `peer-probed`. That takes at most a
   * second or two, less with a lower `watchMs`. A silent peer is disconnected first.
   */
  probe(peer: NodeId, addresses: readonly string[]): void
  /** Like `probe`, but keeps only the present connection, whatever the result. Answers with `dialled-back`. */
  dialBack(peer: NodeId, addresses: readonly string[]): void
  disconnect(peer: NodeId): void
  stop(): Promise<void>
}
