/**
 * Wires together the components of a running transport, so that new connections are tracked and lost peers are
 * redialled.
 */

import type { Connection, ConnectionGater, MultiaddrConnection, PeerId } from '@libp2p/interface'
import QuickLRU from 'quick-lru'
import type { Address } from '../../core/ip/address.ts'
import type { NodeId } from '../../core/records/record.ts'
import type { DesiredPeerConnection } from '../../core/vocabulary/effect.ts'
import type { Transport, TransportEvent } from '../../ports/transport.ts'
import { clusterKeyFromHex } from '../../wire/cluster-key.ts'
import { VerifiedEntryCache } from '../../wire/verified-entry-cache.ts'
import { AdaptiveHandshakeTimeout } from './adaptive-handshake-timeout.ts'
import { ConnectionGate, rateLimitKeyOf } from './connection-gate.ts'
import { DialAllowlist } from './dial-allowlist.ts'
import { Dialler } from './dialler.ts'
import {
  createDiallerForDiscoveredHost,
  createSeedDiallerFactory,
  createSeedDiallers,
} from './dialler-factories.ts'
import type { RefusedPeer } from './encrypters.ts'
import { GossipChannel } from './gossip-channel.ts'
import { HungPeerMonitor } from './hung-peer-monitor.ts'
import { InboundMessageQueue } from './inbound-message-queue.ts'
import { createLibp2pNode, type Libp2pNode, startLibp2pNode } from './node.ts'
import type { Libp2pOptions } from './options.ts'
import { createPeerDialler, dialableAddresses } from './peer-dialler.ts'
import { PeerLinks } from './peer-links.ts'
import { callPeer, type PeerRpcServer, rpcStreamsMax } from './peer-rpc-server.ts'
import type { HandshakeListener } from './protector.ts'
import { RateLimitersByPeer } from './rate-limiters-by-peer.ts'
import { RedialScheduler } from './redial-scheduler.ts'
import type { SeedDialler } from './seed-dialler.ts'

export interface TransportSession
  extends Pick<
    Transport,
    'setOnline' | 'setWantedPeers' | 'setDiscoveredHosts' | 'probe' | 'dialBack' | 'stop'
  > {
  readonly gossip: GossipChannel
  readonly links: PeerLinks
  /** Sends a request to the peer. Rejects with a human-readable message. */
  call(peer: NodeId, addresses: readonly string[], request: Uint8Array): Promise<Uint8Array>
}

/**
 * The TCP connect timeout of a liveness probe, in heartbeat intervals. The timeout should exceed one second, so that
 * TCP has time to retransmit a lost SYN.
 */
const connectTimeoutFactor = 1.2
/**
 * The delay before redialling a seed whose node id is lower than ours. Normally the node with the lower id dials, so
 * the delay gives the seed a chance to reconnect to us first.
 */
const seedRedialDelayMs = 2_000

/** Starts the transport. Rejects if it cannot listen. */
export async function openTransportSession(
  setting: Libp2pOptions,
  rpcServer: PeerRpcServer,
  listener: (event: TransportEvent) => void,
): Promise<TransportSession> {
  const { clock, keys, cluster } = setting
  const topic = `/starling/${cluster}/records/1`
  const syncProtocol = `/starling/${cluster}/sync/1.0.0`
  const callProtocol = `/starling/${cluster}/call/1.0.0`
  let seedDiallers: readonly SeedDialler[] = []
  const discoveredHostDiallers = new Map<string, SeedDialler>()
  let node: Libp2pNode
  let stopped = false
  let isOnline = false
  /** Resolves once the core has decided whether this node goes online. Inbound connections wait for that decision. */
  const onlineDecision = Promise.withResolvers<void>()
  let wanted: readonly DesiredPeerConnection[] = []

  // Passes an event to the core. Drops the results of dials and lookups that finish after the session has stopped.
  const deliver = (event: TransportEvent): void => {
    if (stopped) return
    if (event.type === 'starved') handshakeTimeout.handleCpuStarvation()
    listener(event)
  }
  const redial = new RedialScheduler(clock, setting.rng)
  const verified = new VerifiedEntryCache()
  const inbox = new InboundMessageQueue(clock)
  const rateLimiters = new RateLimitersByPeer({
    ...setting,
    report: (report) => deliver({ type: 'problem-reported', report }),
  })
  const rateLimiterOf = ({ remotePeer, remoteAddr }: Connection) =>
    rateLimiters.limiterFor(remotePeer.toString() as NodeId, rateLimitKeyOf(remoteAddr))
  // The certificates that peers presented in their handshakes. A small cache is enough, because each is needed only
  // until the peer's first message.
  const certificates = new QuickLRU<NodeId, Uint8Array>({ maxSize: 1_024 })
  const keyIds = new QuickLRU<NodeId, string>({ maxSize: 1_024 })
  const keysUsed = new WeakMap<MultiaddrConnection, Uint8Array>()
  const isKeyAdmitted = (peer: PeerId, connection: MultiaddrConnection): boolean => {
    const id = peer.toString() as NodeId
    const key = keysUsed.get(connection)
    const keyId = key ? clusterKeyFromHex(Buffer.from(key).toString('hex')).id : ''
    if (setting.admitsKey?.(id, keyId) === false) return false
    if (key) keyIds.set(id, keyId)
    return true
  }
  const links: PeerLinks = new PeerLinks({
    credentialsOf(peer) {
      const certificate = certificates.get(peer)
      const keyId = keyIds.get(peer)
      return { ...(certificate && { certificate }), ...(keyId && { keyId }) }
    },
    clock,
    watchMs: setting.watchMs,
    syncProtocol,
    inbox,
    verified,
    deliver,
    onPeerLost(peer, livedMs) {
      redial.wake(peer, { livedMs, pauseMs: 0 })
      const pauseMs = keys.id < peer ? 0 : seedRedialDelayMs
      for (const seedDialler of [...seedDiallers, ...discoveredHostDiallers.values()]) {
        if (seedDialler.hasReached(peer)) redial.wake(seedDialler.key, { livedMs, pauseMs })
      }
    },
    onPeerRecovered: (peer) => dialler.handlePeerRecovered(peer),
    isGossipFlowing: (peer, connections) => gossip.reaches(peer, connections),
    rateLimiterFor: rateLimiterOf,
    isJoining: setting.isJoining,
    traffic: setting.traffic,
  })
  const hungPeers = new HungPeerMonitor({
    clock,
    handshakeTimeoutMs: () => handshakeTimeout.currentMs,
  })
  const dialler = new Dialler({
    clock,
    hungPeers,
    self: keys.id,
    keyCount: () => setting.clusterKeys().length,
    dial: (addresses, options) => node.dial([...addresses], options),
    awaitMembershipProof: (peer) => links.awaitMembershipProof(peer),
  })
  const gate = new ConnectionGate({ clock, rateLimiters, knows: setting.isKnownNode })
  const gater: ConnectionGater = {
    ...gate,
    async denyInboundEncryptedConnection(peer, connection) {
      await onlineDecision.promise
      if (!isOnline || !isKeyAdmitted(peer, connection)) return true
      return gate.denyInboundEncryptedConnection(peer, connection)
    },
    denyOutboundEncryptedConnection(peer, connection) {
      if (!isKeyAdmitted(peer, connection)) {
        dialler.handleKeyRefused(
          connection.remoteAddr,
          'it has only an old cluster key, and is locked out',
        )
        return true
      }
      dialler.recordPeerAt(connection.remoteAddr, peer)
      // Refuse a duplicate connection, which can arise when a seed address leads to a peer that is already connected.
      // Also refuse connections while this node is offline. Liveness probes are exempt from both rules.
      const id = peer.toString() as NodeId
      return (links.has(id) || !isOnline) && !dialler.isProbing(id)
    },
  }
  const handshakes: HandshakeListener = {
    onTcpConnected: (address) => dialler.handleTcpConnected(address),
    onKeyRefused: (address, evidence) => dialler.handleKeyRefused(address, evidence),
    onKeyChosen: (connection, key) => void keysUsed.set(connection, key),
  }
  const nodeOptions = {
    ...setting,
    ...(setting.dialsOnly && { listen: [] }),
    topic,
    gater,
    handshakes,
    refused: (refused: RefusedPeer) => deliver({ type: 'peer-refused', ...refused }),
    admitted: (peer: NodeId, certificate: Uint8Array) => void certificates.set(peer, certificate),
    selfMet: (address: Address) => deliver({ type: 'self-met', address }),
  }
  node = await createLibp2pNode(nodeOptions)
  const handshakeTimeout = new AdaptiveHandshakeTimeout(clock, node)
  const gossip: GossipChannel = new GossipChannel(node.services.gossip, {
    clock,
    topic,
    inbox,
    verified,
    deliver,
    confirmMember: (peer) => links.confirmMember(peer),
    traffic: setting.traffic,
    rateLimiterFor(peer) {
      const connection = links.connection(peer)
      return connection && rateLimiterOf(connection)
    },
  })
  node.addEventListener('connection:open', ({ detail }) => links.handleConnectionOpened(detail))
  node.addEventListener('connection:close', ({ detail }) => links.handleConnectionClosed(detail))
  await node.handle(
    syncProtocol,
    (stream, connection) => links.handleSyncStream(stream, connection),
    {
      // Allow two streams, although only one is used at a time. This lets the peer replace a broken stream before this
      // node notices the failure.
      maxInboundStreams: 2,
      maxOutboundStreams: 2,
    },
  )
  await node.handle(callProtocol, rpcServer.handleStream, {
    maxInboundStreams: rpcStreamsMax,
    maxOutboundStreams: rpcStreamsMax,
  })
  await startLibp2pNode(node, nodeOptions)
  gossip.start()
  links.start()
  const networks = new DialAllowlist(setting.dialNetworks, setting.isPublic, setting.isInInventory)
  const diallerDeps = { dialler, links, networks, deliver }
  const createSeedDialler = createSeedDiallerFactory(setting, diallerDeps)
  seedDiallers = createSeedDiallers(setting, diallerDeps, createSeedDialler)
  const dialWantedPeers = createPeerDialler({ ...diallerDeps, self: keys.id, redial })
  const stayConnected = (peers: readonly DesiredPeerConnection[]): void => {
    links.setWatchedPeers(peers)
    dialWantedPeers(peers)
  }

  return {
    gossip,
    links,
    setOnline(isOnlineNow) {
      isOnline = isOnlineNow
      onlineDecision.resolve()
      stayConnected(isOnline ? wanted : [])
      for (const seedDialler of seedDiallers) {
        if (isOnline) redial.add(seedDialler)
        else redial.remove(seedDialler.key)
      }
      if (!isOnline) for (const peer of node.getPeers()) links.disconnect(`${peer}` as NodeId)
    },
    setWantedPeers(peers) {
      wanted = peers
      if (isOnline) stayConnected(peers)
    },
    setDiscoveredHosts(neighbours) {
      const before = new Map(discoveredHostDiallers)
      discoveredHostDiallers.clear()
      for (const neighbour of neighbours) {
        const made = createDiallerForDiscoveredHost(neighbour, diallerDeps, createSeedDialler)
        // Skip a host that already has a dialler. For example, a discovered host may also be configured as a seed
        // (bootstrap peer).
        if (
          discoveredHostDiallers.has(made.key) ||
          seedDiallers.some(({ key }) => key === made.key)
        )
          continue
        const seedDialler = before.get(made.key) ?? made
        discoveredHostDiallers.set(seedDialler.key, seedDialler)
        if (seedDialler === made) redial.add(seedDialler)
      }
      for (const [key, seedDialler] of before) {
        if (discoveredHostDiallers.has(key)) continue
        redial.remove(key)
        seedDialler.stopReporting()
      }
    },
    probe(peer, addresses) {
      const targets = dialableAddresses(addresses, networks)
      const hadLink = links.has(peer)
      const before = links.connection(peer)
      void dialler.probe(peer, targets, setting.watchMs * connectTimeoutFactor).then((answer) => {
        if (hadLink && answer.type === 'silent') links.handleSilentHost()
        // Disconnect if the probe shows that the peer is gone, rather than just hung or slow. Keep a connection that
        // was opened during the probe, because it may use an address that we did not probe.
        const isGone = ['refused', 'silent', 'displaced'].includes(answer.type)
        if (isGone && links.connection(peer) === before) links.disconnect(peer)
        // Close a duplicate connection only if we were connected before the probe (`hadLink`). Without `hadLink`, both
        // nodes may have dialled at once, and each might close a different connection, leaving none.
        else if (answer.type === 'connected' && hadLink) links.handleProbeConnection(peer)
        deliver({ type: 'peer-probed', peer, answer })
      })
    },
    dialBack(peer, addresses) {
      void dialler
        .identify(
          peer,
          dialableAddresses(addresses, networks),
          setting.watchMs * connectTimeoutFactor,
        )
        .then((answer) => deliver({ type: 'dialled-back', peer, addresses, answer }))
    },
    async call(peer, addresses, request) {
      if (!links.has(peer)) {
        const outcome = await dialler.dial(dialableAddresses(addresses, networks, peer))
        if (outcome.type === 'failed') throw new Error(outcome.reason)
      }
      const connection = links.connection(peer)
      if (!connection) throw new Error('it is not connected')
      return callPeer(connection, callProtocol, request)
    },
    async stop() {
      stopped = true
      redial.stop()
      hungPeers.stop()
      handshakeTimeout.stop()
      rateLimiters.stop()
      links.stop()
      gossip.stop()
      await node.stop()
    },
  }
}
