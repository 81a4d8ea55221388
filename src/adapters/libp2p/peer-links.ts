/**
 * Tracks connected peers. Emits one `peer-connected` and one `peer-disconnected` event per peer, however many
 * connections the peer has.
 */

import type { Connection, Stream } from '@libp2p/interface'
import type { NodeId } from '../../core/records/record.ts'
import type { DesiredPeerConnection } from '../../core/vocabulary/effect.ts'
import { syncLimits } from '../../core/vocabulary/sync-message.ts'
import { addToMessageCounts, type SyncMessageKind } from '../../ports/traffic.ts'
import { handshakeTimeoutRangeMs } from './adaptive-handshake-timeout.ts'
import { FrameSendQueue } from './frame-send-queue.ts'
import { type HeartbeatDeps, HeartbeatMonitor } from './heartbeat-monitor.ts'
import type { InboundMessageQueue } from './inbound-message-queue.ts'
import type { PeerConnection, PeerLink } from './link.ts'
import { readFrames } from './read-frames.ts'
import { formatRemoteAddress } from './remote-address.ts'
import { decodeAndDeliverSyncFrame, type SyncReaderDeps } from './sync-reader.ts'

export interface PeerLinksDeps extends HeartbeatDeps, SyncReaderDeps {
  readonly syncProtocol: string
  readonly onPeerLost: (peer: NodeId, livedMs: number) => void
  /** Returns the credentials that the peer presented in its handshake. */
  readonly credentialsOf?: (peer: NodeId) => { certificate?: Uint8Array; keyId?: string }
  readonly inbox: InboundMessageQueue
}

/**
 * A new connection is not checked for missed heartbeats for up to this long, so that the peer has time to open its streams.
 */
const heartbeatGraceMs = 5_000
/** Without this limit, a peer that keeps the inbox busy could stop anti-entropy with all other peers. */
const comparisonDelayMsMax = 30_000

export class PeerLinks {
  readonly #deps: PeerLinksDeps
  readonly #links = new Map<NodeId, PeerLink>()
  readonly #heartbeats: HeartbeatMonitor
  #stopped = false

  constructor(deps: PeerLinksDeps) {
    this.#deps = deps
    this.#heartbeats = new HeartbeatMonitor(deps, this.#links, (link, reason) =>
      this.#drop(link, reason),
    )
  }

  start(): void {
    this.#heartbeats.schedule()
  }

  /** No events are delivered after this call. */
  stop(): void {
    this.#stopped = true
    this.#heartbeats.stop()
    for (const { membershipProof } of this.#links.values()) membershipProof.resolve('stopped')
    this.#links.clear()
  }

  set digest(digest: string) {
    this.#heartbeats.digest = digest
  }

  /** Sets which peers get frequent heartbeats: those in `peers` that have the `watched` flag. */
  setWatchedPeers(peers: readonly DesiredPeerConnection[]): void {
    this.#heartbeats.setWatchedPeers(peers)
  }

  /**
   * Handles a second connection (`fresh`) that a probe has opened to an unresponsive peer. If a reply on the `first`
   * connection is still overdue, closes both so that the peer can be redialled. If `first` has recovered, closes only
   * `fresh`.
   */
  handleProbeConnection(peer: NodeId): void {
    const link = this.#links.get(peer)
    const [first, ...others] = link?.connections.values() ?? []
    const fresh = others.at(-1)
    if (!link || !first || !fresh) return
    if (first.isOverdue) return this.#drop(link, 'the peer answers on another connection alone')
    link.connections.delete(fresh.connection)
    if (link.replyConnection === fresh) link.replyConnection = undefined
    abort(fresh.connection, 'the peer answers on the old connection')
  }

  /** Called when the host of a connected peer has not answered a probe. */
  handleSilentHost(): void {
    this.#heartbeats.confirmAlarm()
  }

  has(peer: NodeId): boolean {
    return this.#links.has(peer)
  }

  get hasAnyPeer(): boolean {
    return this.#links.size > 0
  }

  /** Returns the peers whose connections are so new that gossipsub does not use them yet. */
  peersAwaitingGossip(): NodeId[] {
    return [...this.#links.values()].flatMap((link) => {
      link.hasGossiped ||= this.#deps.isGossipFlowing(link.peer, link.connections.keys())
      return link.isConfirmedMember && !link.hasGossiped ? link.peer : []
    })
  }

  /** Undefined if the peer is not connected. */
  connection(peer: NodeId): Connection | undefined {
    return this.#links.get(peer)?.connections.keys().next().value
  }

  /**
   * Waits for the peer to prove that it belongs to this cluster, by using one of the cluster's protocols. Resolves
   * with undefined on success. If the peer disconnects first, resolves with the reason.
   */
  async awaitMembershipProof(peer: NodeId): Promise<string | undefined> {
    return this.#links.get(peer)?.membershipProof.promise ?? 'the connection was closed at once'
  }

  handleConnectionOpened(connection: Connection): void {
    if (this.#stopped || connection.status !== 'open') return
    const peer = connection.remotePeer.toString() as NodeId
    const link = this.#links.get(peer) ?? this.#createLink(peer)
    const lane: PeerConnection = {
      connection,
      outbox: new FrameSendQueue((reason) => this.#handleConnectionLost(link, lane, reason)),
      hasReceived: false,
      isOverdue: false,
      receivedAt: this.#deps.clock.now() + heartbeatGraceMs,
      pingedAt: Number.NEGATIVE_INFINITY,
    }
    // Keep any existing connection too, because both nodes may have dialled at the same time. If the existing
    // connection is dead, it will time out.
    link.connections.set(connection, lane)
    this.#heartbeats.schedule()
    void this.#openStream(link, lane)
  }

  handleConnectionClosed(connection: Connection): void {
    const link = this.#links.get(connection.remotePeer.toString() as NodeId)
    const lane = link?.connections.get(connection)
    if (link && lane) this.#handleConnectionLost(link, lane, 'the connection was closed')
  }

  /**
   * Marks the peer as belonging to this cluster, and reports it to the core once. Called when the peer uses one of this
   * cluster's protocols. Returns false if the peer is not connected.
   */
  confirmMember(peer: NodeId): boolean {
    const link = this.#links.get(peer)
    if (!link) return false
    if (link.isConfirmedMember) return true
    link.isConfirmedMember = true
    link.membershipProof.resolve(undefined)
    const [connection] = link.connections.keys()
    const address = formatRemoteAddress(connection)
    const credentials = this.#deps.credentialsOf?.(peer)
    this.#deps.deliver({ type: 'peer-connected', peer, address, ...credentials })
    return true
  }

  /** Closes all connections to the peer. If the peer reconnects, its admission is checked again. */
  disconnect(peer: NodeId): void {
    const link = this.#links.get(peer)
    if (link) this.#drop(link, 'this node gives it up')
  }

  send(peer: NodeId, kind: SyncMessageKind, frame: Uint8Array): void {
    const link = this.#links.get(peer)
    if (!link) return
    if (kind === 'probe') {
      const now = this.#deps.clock.now()
      // A new comparison would ask for entries that are already waiting in the inbox.
      if (this.#deps.inbox.hasBacklog && now < link.comparedAt + comparisonDelayMsMax) return
      link.comparedAt = now
    }
    const [oldest] = link.connections.values()
    const { outbox } = link.replyConnection ?? oldest ?? {}
    const isSent = kind === 'delta' ? outbox?.pushDelta(frame) : outbox?.push(frame)
    if (isSent) addToMessageCounts(this.#deps.traffic.sync.sent[kind], frame.length)
  }

  handleSyncStream(stream: Stream, connection: Connection): void {
    void readFrames(stream, (frame) => this.#handleFrame(connection, frame))
  }

  #createLink(peer: NodeId): PeerLink {
    const openedAt = this.#deps.clock.now()
    const link: PeerLink = {
      peer,
      connections: new Map(),
      replyConnection: undefined,
      openedAt,
      comparedAt: openedAt,
      membershipProof: Promise.withResolvers(),
      isConfirmedMember: false,
      hasGossiped: false,
    }
    this.#links.set(peer, link)
    return link
  }

  #handleFrame(connection: Connection, frame: Uint8Array): void {
    const peer = connection.remotePeer.toString() as NodeId
    const link = this.#links.get(peer)
    const lane = link?.connections.get(connection)
    if (!link || !lane || !this.confirmMember(peer)) return
    lane.hasReceived = true
    if (this.#heartbeats.handleFrame(link, lane, frame)) return
    // Several peers may send the same thousands of entries. The next comparison brings those that are still missing.
    if (
      frame.length > syncLimits.targetBytes / 2 &&
      !this.#deps.isJoining() &&
      this.#deps.inbox.isFloodedBy(peer)
    )
      return
    const source = {
      link,
      connection: lane,
      isConnected: () => this.#links.get(peer) === link,
      disconnect: (reason: string) => this.#drop(link, reason),
    }
    this.#deps.inbox.push(peer, decodeAndDeliverSyncFrame(frame, source, this.#deps), frame.length)
  }

  async #openStream(link: PeerLink, connection: PeerConnection): Promise<void> {
    try {
      const stream = await connection.connection.newStream(this.#deps.syncProtocol, {
        signal: AbortSignal.timeout(handshakeTimeoutRangeMs.max),
      })
      if (this.#links.get(link.peer)?.connections.get(connection.connection) !== connection) return
      connection.outbox.attachStream(stream)
      this.#heartbeats.endGraceIfOpen(connection)
      this.confirmMember(link.peer)
    } catch (thrown) {
      const foreign = thrown instanceof Error && thrown.name === 'UnsupportedProtocolError'
      this.#handleConnectionLost(
        link,
        connection,
        foreign ? 'it is an agent of another cluster' : String(thrown),
      )
    }
  }

  /**
   * Handles a lost connection. Losing a connection that was in use closes all connections to the peer and causes a
   * redial, because streams cannot move between connections. An unused duplicate is simply removed.
   */
  #handleConnectionLost(link: PeerLink, connection: PeerConnection, reason: string): void {
    const [first] = link.connections.values()
    if (connection === first || connection.hasReceived) {
      // Process the queued messages first, because a leaving node disconnects right after sending its last messages.
      if (this.#links.get(link.peer) === link) this.#deps.inbox.drain(link.peer)
      return this.#drop(link, reason)
    }
    link.connections.delete(connection.connection)
    if (link.replyConnection === connection) link.replyConnection = undefined
    abort(connection.connection, reason)
  }

  #drop(link: PeerLink, reason: string): void {
    if (this.#links.get(link.peer) !== link) return
    this.#links.delete(link.peer)
    link.membershipProof.resolve(reason)
    for (const connection of link.connections.keys()) abort(connection, reason)
    if (link.isConfirmedMember) this.#deps.deliver({ type: 'peer-disconnected', peer: link.peer })
    this.#deps.onPeerLost(link.peer, this.#deps.clock.now() - link.openedAt)
  }
}

function abort(connection: Connection, reason: string): void {
  try {
    connection.abort(new Error(reason))
  } catch {
    // Ignore the error. libp2p throws if the connection is already closing, because it cannot send its final frame.
  }
}
