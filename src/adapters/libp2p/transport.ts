/**
 * Implements `Transport` over libp2p: one lasting connection per peer, gossip on one topic, and anti-entropy on a
 * stream.
 */

import type { PeerRpc } from '../../ports/peer-rpc.ts'
import type { Transport } from '../../ports/transport.ts'
import { encodeSyncMessage } from '../../wire/codec.ts'
import type { Libp2pOptions } from './options.ts'
import { PeerRpcServer } from './peer-rpc-server.ts'
import { openTransportSession, type TransportSession } from './session.ts'

export function createLibp2pTransport(options: Libp2pOptions): Transport & PeerRpc {
  const rpcServer = new PeerRpcServer()
  let session: TransportSession | undefined
  let latestDigest: string | undefined
  const send: Transport['send'] = (peer, message) =>
    session?.links.send(peer, message.type, encodeSyncMessage(message))
  return {
    async start(deliver) {
      session = await openTransportSession(options, rpcServer, deliver)
      if (latestDigest !== undefined) session.links.digest = latestDigest
    },
    setOnline: (isOnline) => session?.setOnline(isOnline),
    publish(entry) {
      session?.gossip.publish(entry)
      if (entry.body.kind !== 'record') return
      // Send the record directly to newly connected peers that gossip does not reach yet, so that they do not miss a
      // subnet claim. `last: false` keeps a joining peer from taking this message for the end of its initial sync.
      const carried = [{ entry, remainMs: Number.POSITIVE_INFINITY }]
      for (const peer of session?.links.peersAwaitingGossip() ?? [])
        send(peer, { type: 'delta', carried, want: [], last: false })
    },
    reportVerdict: (id, verdict) => session?.gossip.reportVerdict(id, verdict),
    send,
    setDigest: (digest) => {
      latestDigest = digest
      if (session) session.links.digest = digest
    },
    probe: (peer, addresses) => session?.probe(peer, addresses),
    dialBack: (peer, addresses) => session?.dialBack(peer, addresses),
    disconnect: (peer) => session?.links.disconnect(peer),
    setWantedPeers: (peers) => session?.setWantedPeers(peers),
    setDiscoveredHosts: (neighbours) => session?.setDiscoveredHosts(neighbours),
    async call(node, addresses, request) {
      if (!session) throw new Error('the agent is starting or stopping')
      return session.call(node, addresses, request)
    },
    setCallHandler: (requestHandler) => {
      rpcServer.requestHandler = requestHandler
    },
    async stop() {
      await session?.stop()
      session = undefined
    },
  }
}
