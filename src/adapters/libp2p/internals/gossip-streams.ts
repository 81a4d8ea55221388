/**
 * Makes gossipsub open its streams to different peers concurrently. The library opens them one at a time and has no
 * option to change that, so a single suspended peer would delay gossip with all others.
 */

import type { GossipSub } from '@chainsafe/libp2p-gossipsub'
import type { Connection, PeerId } from '@libp2p/interface'

interface GossipSubInternals {
  createOutboundStream?(peer: PeerId, connection: Connection): Promise<void>
}

/**
 * Patches gossipsub's private `createOutboundStream` method, so that streams to different peers open concurrently.
 * Streams to the same peer open one after another.
 */
export function enableConcurrentStreamOpening(gossipsub: GossipSub): void {
  const router = gossipsub as GossipSubInternals
  if (router.createOutboundStream?.length !== 2)
    throw new Error('gossipsub has changed createOutboundStream(peer, connection)')
  const open = router.createOutboundStream.bind(router)
  const pending = new Map<string, Promise<void>>()
  router.createOutboundStream = async (peer, connection) => {
    const key = peer.toString()
    const opened = (pending.get(key) ?? Promise.resolve()).then(() => open(peer, connection))
    pending.set(key, opened)
    // No `catch` is needed: gossipsub catches and logs its own errors, so `opened` never rejects.
    void opened.then(() => pending.get(key) === opened && pending.delete(key))
  }
}
