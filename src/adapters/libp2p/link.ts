/** The state of a connected peer, and of each TCP connection (lane) to it. */

import type { Connection } from '@libp2p/interface'
import type { NodeId } from '../../core/records/record.ts'
import type { Millis } from '../../core/step/rng.ts'
import type { FrameSendQueue } from './frame-send-queue.ts'

export interface PeerLink {
  readonly peer: NodeId
  /** The connections, oldest first. Heartbeats are sent on all of them. */
  readonly connections: Map<Connection, PeerConnection>
  /**
   * The connection on which the peer's last message arrived. Replies are sent on it, so that they reach the right agent
   * even if two agents share one identity.
   */
  replyConnection: PeerConnection | undefined
  readonly openedAt: Millis
  /** When this node last began to compare its records with the peer's. */
  comparedAt: Millis
  /**
   * Resolves with undefined once the peer has proved that it belongs to this cluster. If the peer is disconnected
   * first, resolves with the reason.
   */
  readonly membershipProof: PromiseWithResolvers<string | undefined>
  /**
   * True once the peer has used one of this cluster's libp2p protocols, and the agent's core has been told about the
   * peer.
   */
  isConfirmedMember: boolean
  /** True once gossip has flowed in both directions between this node and the peer. */
  hasGossiped: boolean
}

export interface PeerConnection {
  readonly connection: Connection
  readonly outbox: FrameSendQueue
  hasReceived: boolean
  /** True if the peer did not answer a heartbeat in time. */
  isOverdue: boolean
  /**
   * The time from which heartbeat timeouts are measured. Normally this is when the peer's last frame arrived, but it
   * can be set later to give the peer more time.
   */
  receivedAt: Millis
  pingedAt: Millis
}
