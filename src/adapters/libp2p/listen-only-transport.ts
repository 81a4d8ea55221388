/**
 * A transport for dry runs. It receives the cluster's state, but sends no records or clock values, and leaves no
 * lasting trace on other nodes.
 */

import type { NodeId, SignedEntry } from '../../core/records/record.ts'
import type { SyncMessage } from '../../core/vocabulary/sync-message.ts'
import type { Transport, TransportEvent } from '../../ports/transport.ts'

/**
 * Wraps `transport` so that a dry run can observe the cluster without joining it. The transport stops if the agent
 * tries to publish its own record.
 */
export function createListenOnlyTransport(transport: Transport, self: NodeId): Transport {
  let isMute = false
  let root = ''
  return {
    ...transport,
    start: (deliver) =>
      transport.start((event) => {
        const answer = isMute ? undefined : filterIncomingEvent({ self, root }, event)
        if (answer) deliver(answer)
      }),
    publish(entry) {
      // Never publish anything. When the agent tries to publish its own record, stop the transport, so that peers
      // cannot fetch the record from us.
      if (entry.body.origin !== self || isMute) return
      isMute = true
      void transport.stop()
    },
    send(peer, message) {
      const allowed = isMute ? undefined : filterOutgoingMessage(message)
      if (allowed) transport.send(peer, allowed)
    },
    setDigest(latest) {
      root = latest
      if (!isMute) transport.setDigest(latest)
    },
    // A dry run connects only to the seeds, and not to the other nodes that it learns about.
    setWantedPeers: () => undefined,
    probe(peer, addresses) {
      if (peer === self) transport.probe(peer, addresses)
    },
  }
}

/**
 * A dry run sends this dummy value instead of its real digest of the cluster state. The real digest could match that
 * of a joining peer, which would then wrongly conclude that it is in sync with the cluster.
 */
const unmatchableDigest = 'f'.repeat(16)

/**
 * Filters an outgoing message during a dry run, in which the agent may only query its peers. Returns the message to
 * send, or undefined to send nothing.
 */
function filterOutgoingMessage(message: SyncMessage): SyncMessage | undefined {
  if (message.type === 'summary') return message
  return message.type === 'probe' ? { type: 'probe', root: unmatchableDigest } : undefined
}

function filterIncomingEvent(
  own: { readonly self: NodeId; readonly root: string },
  event: TransportEvent,
): TransportEvent | undefined {
  if (event.type === 'gossip-received')
    return hasOwnNodeId(own.self, event.entry) ? undefined : event
  if (event.type !== 'sync-received') return event
  const { message } = event
  if (message.type === 'buckets' && message.root === own.root) {
    return { ...event, message: { type: 'match', root: own.root } }
  }
  if (message.type !== 'delta') return event
  const carried = message.carried.filter(({ entry }) => !hasOwnNodeId(own.self, entry))
  return { ...event, message: { ...message, carried } }
}

/**
 * True for a record that has our own node id. A dry run must ignore such records, or it would mistake this host's
 * running agent for a clone.
 */
const hasOwnNodeId = (self: NodeId, { body }: SignedEntry): boolean =>
  body.kind === 'record' && body.origin === self
