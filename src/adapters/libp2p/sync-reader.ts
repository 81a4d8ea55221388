/** Decodes the frames of a peer's sync stream into events for the core. */

import type { Connection } from '@libp2p/interface'
import { addToMessageCounts, type TrafficCounters } from '../../ports/traffic.ts'
import type { TransportEvent } from '../../ports/transport.ts'
import { decodeSyncMessage, splitDeltaMessage } from '../../wire/codec.ts'
import type { VerifiedEntryCache } from '../../wire/verified-entry-cache.ts'
import {
  costOfAnnouncements,
  entriesPerEventLoopTurn,
  estimateMessageCost,
  type MessageProcessingSteps,
} from './inbound-message-queue.ts'
import type { PeerConnection, PeerLink } from './link.ts'
import type { PeerRateLimiter } from './peer-rate-limiter.ts'

export interface SyncReaderDeps {
  readonly verified: VerifiedEntryCache
  readonly traffic: TrafficCounters
  readonly deliver: (event: TransportEvent) => void
  readonly rateLimiterFor: (connection: Connection) => PeerRateLimiter
  /** True while this node is joining the cluster. */
  readonly isJoining: () => boolean
}

interface FrameSource {
  readonly link: PeerLink
  readonly connection: PeerConnection
  isConnected(): boolean
  disconnect(reason: string): void
}

/**
 * Decodes one frame and delivers it to the core. A large `delta` message (a batch of records) is split up. The
 * generator yields after each piece, so that other work can run in between.
 */
export function* decodeAndDeliverSyncFrame(
  frame: Uint8Array,
  source: FrameSource,
  deps: SyncReaderDeps,
): MessageProcessingSteps {
  const { link, connection } = source
  const { peer } = link
  const { verified, traffic, deliver } = deps
  // While joining, process the whole frame without yielding to the event loop. During a pause, we would ask other
  // peers for entries that are waiting in the rest of the frame.
  const shouldYield = !deps.isJoining()
  for (const [at, part] of (shouldYield
    ? splitDeltaMessage(frame, entriesPerEventLoopTurn)
    : [frame]
  ).entries()) {
    if (!source.isConnected()) return
    link.replyConnection = connection
    const rateLimiter = deps.rateLimiterFor(connection.connection)
    const decoded = decodeSyncMessage(part, verified, rateLimiter)
    if (at === 0)
      addToMessageCounts(
        traffic.sync.received[decoded.ok ? decoded.value.type : 'broken'],
        frame.length,
      )
    if (rateLimiter.isBanned) return source.disconnect('the peer forges')
    if (!decoded.ok) return
    const message = decoded.value
    // Count the credentials against the peer's signature rate limit, and drop the message if the peer exceeds it.
    // Anti-entropy resends dropped credentials later.
    if (message.type === 'papers' && !rateLimiter.mayCheckCredentials(message.credentials.length))
      return
    deliver({ type: 'sync-received', peer, message })
    yield shouldYield ? estimateMessageCost(message) : costOfAnnouncements(message)
  }
}
