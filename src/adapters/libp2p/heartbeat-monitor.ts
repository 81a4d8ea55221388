/**
 * Detects silent peers. An idle connection gets a ping, and any frame counts as a reply. The core picks some peers to
 * be watched closely; if one of those does not reply, it is reported as overdue within seconds. Any peer is
 * disconnected after 25 s of silence. Time during which our own event loop was stalled never counts against a peer.
 *
 * Heartbeats are frames on the existing sync stream. libp2p's connection monitor is not used: it would open a stream
 * for each heartbeat (2 ms of CPU time at both ends), and abort healthy connections after a stall.
 */

import type { Connection } from '@libp2p/interface'
import type { NodeId } from '../../core/records/record.ts'
import type { Millis } from '../../core/step/rng.ts'
import type { DesiredPeerConnection } from '../../core/vocabulary/effect.ts'
import type { Clock } from '../../ports/clock.ts'
import { addToMessageCounts, type TrafficCounters } from '../../ports/traffic.ts'
import type { TransportEvent } from '../../ports/transport.ts'
import { decodeHeartbeat, heartbeatFrameBytes } from './heartbeat-frame.ts'
import type { PeerConnection, PeerLink } from './link.ts'

export interface HeartbeatDeps {
  readonly clock: Clock
  readonly watchMs: Millis
  readonly traffic: TrafficCounters
  readonly deliver: (event: TransportEvent) => void
  /** Called when an overdue peer answers again. */
  readonly onPeerRecovered: (peer: NodeId) => void
  /** True if gossip flows in both directions over the peer's connections. */
  readonly isGossipFlowing: (peer: NodeId, connections: Iterable<Connection>) => boolean
}

/** Durations for closely monitored peers, in multiples of the heartbeat interval `watchMs`. */
const intervalFactors = {
  firstPing: 1.3,
  nextPing: 0.5,
  overdue: 2.3,
  /**
   * A ping may be sent early by this fraction of the heartbeat interval, so that pings due at about the same time
   * share one timer wake-up.
   */
  slack: 0.1,
  /**
   * The ping interval for a peer whose reply is overdue. Frequent pings would not help: TCP retransmits the earlier
   * ones anyway, and a slow peer would have to read them all.
   */
  overduePing: 5,
  /**
   * How long an alarm lasts, in heartbeat intervals. An alarm starts when a heartbeat reply is overdue. During the
   * alarm, this host monitors all peers closely, to find out whether it has lost its own connectivity.
   */
  alarm: 4,
  /**
   * How many heartbeat intervals must pass after a false alarm before the next alarm. An alarm makes this host monitor
   * all its peers closely, and the extra load could cause more false alarms.
   */
  alarmPause: 15,
  /**
   * If the heartbeat timer is late by more than this fraction of `watchMs`, we assume that our own event loop stalled.
   */
  stall: 0.5,
}
const unwatchedPingMs = 18_000
const disconnectMs = 25_000
/** If the heartbeat timer fires more than this many ms late, the process is reported as starved of CPU. */
const starvationThresholdMs = 500
/**
 * How long a new connection may take to start carrying gossip before it is dropped. Long enough for an overloaded
 * host.
 */
const gossipStartTimeoutMs = 30_000
/** How often to check that gossip reaches all peers. Each check costs as much as a heartbeat. */
const gossipCheckIntervalMs = 10_000

const emptyDigest = '0'.repeat(16)

export class HeartbeatMonitor {
  /** The digest of the node records that this node knows. Every heartbeat carries it. */
  digest = emptyDigest
  readonly #deps: HeartbeatDeps
  readonly #links: ReadonlyMap<NodeId, PeerLink>
  readonly #drop: (link: PeerLink, reason: string) => void
  #watched: ReadonlySet<NodeId> = new Set()
  #alarmUntil: Millis = 0
  #alarmPausedUntil: Millis = 0
  #outageUntil: Millis = 0
  #wakeAt: Millis = Number.POSITIVE_INFINITY
  #cancelTimer: (() => void) | undefined
  #gossipCheckAt: Millis = 0
  #stopped = false

  constructor(
    deps: HeartbeatDeps,
    links: ReadonlyMap<NodeId, PeerLink>,
    drop: (link: PeerLink, reason: string) => void,
  ) {
    this.#deps = deps
    this.#links = links
    this.#drop = drop
  }

  stop(): void {
    this.#stopped = true
    this.#cancelTimer?.()
  }

  /** Sets which peers get frequent heartbeats: those in `peers` that have the `watched` flag. */
  setWatchedPeers(peers: readonly DesiredPeerConnection[]): void {
    const now = this.#deps.clock.now()
    const before = this.#watched
    this.#watched = new Set(peers.flatMap(({ id, watched }) => (watched ? [id] : [])))
    for (const id of this.#watched) if (!before.has(id)) this.#pingSoon(id, now)
    this.schedule()
  }

  /** Counts any frame as a sign of life. Returns true if the frame was a heartbeat, which needs no further handling. */
  handleFrame({ peer }: PeerLink, connection: PeerConnection, frame: Uint8Array): boolean {
    const { clock, traffic, deliver } = this.#deps
    const { isOverdue } = connection
    this.#markAlive(connection, clock.now())
    if (isOverdue) this.#handlePeerRecovered(peer)
    this.endGraceIfOpen(connection)
    const beat = decodeHeartbeat(frame)
    if (!beat) return false
    addToMessageCounts(traffic.sync.received.beat, frame.length)
    if (beat.isPing) this.#sendHeartbeat(connection, 'pong')
    deliver({ type: 'digest-received', peer, root: beat.digest })
    return true
  }

  /** Ends the grace period of a new connection as soon as pings can pass both ways. */
  endGraceIfOpen(connection: PeerConnection): void {
    const now = this.#deps.clock.now()
    if (connection.receivedAt <= now || !connection.hasReceived || !connection.outbox.hasStream)
      return
    connection.receivedAt = now
    this.schedule()
  }

  /** Called when a peer's host has proved silent. The outage is real, so peers that recover soon must not pause the alarm. */
  confirmAlarm(): void {
    this.#outageUntil = this.#deps.clock.now() + disconnectMs
    this.#alarmPausedUntil = 0
  }

  /**
   * Sets the timer for the next deadline, unless it is set to fire sooner. Firing early is harmless, because the
   * callback sets the timer again.
   */
  schedule(): void {
    const { clock, watchMs } = this.#deps
    const at = this.#nextDue(clock.now())
    if (this.#stopped || at >= this.#wakeAt) return
    this.#cancelTimer?.()
    this.#wakeAt = at
    this.#cancelTimer = clock.schedule(at, () => {
      this.#wakeAt = Number.POSITIVE_INFINITY
      const lateMs = clock.now() - at
      if (lateMs > starvationThresholdMs) this.#deps.deliver({ type: 'starved' })
      this.#checkAll(lateMs > watchMs * intervalFactors.stall)
      this.schedule()
    })
  }

  #nextDue(now: Millis): Millis {
    let next = this.#gossipCheckAt
    for (const link of this.#links.values()) {
      for (const connection of link.connections.values()) {
        const { pingAt, overdueAt, endAt } = this.#deadlinesOf(link, connection, now)
        next = Math.min(next, pingAt, overdueAt, endAt)
      }
    }
    return Math.max(now, next)
  }

  #deadlinesOf(
    { peer }: PeerLink,
    { receivedAt, pingedAt, isOverdue }: PeerConnection,
    now: Millis,
  ) {
    const { watchMs } = this.#deps
    const isWatched = this.#watched.has(peer) || now < this.#alarmUntil
    const idleMs = isWatched ? watchMs * intervalFactors.firstPing : unwatchedPingMs
    const canBecomeOverdue = isWatched && !isOverdue
    return {
      pingAt: Math.max(
        receivedAt + idleMs,
        pingedAt + watchMs * (isOverdue ? intervalFactors.overduePing : intervalFactors.nextPing),
      ),
      overdueAt: canBecomeOverdue
        ? receivedAt + watchMs * intervalFactors.overdue
        : Number.POSITIVE_INFINITY,
      endAt: receivedAt + disconnectMs,
    }
  }

  #checkAll(stalled: boolean): void {
    const now = this.#deps.clock.now()
    const isCheckDue = now >= this.#gossipCheckAt
    if (isCheckDue) this.#gossipCheckAt = now + gossipCheckIntervalMs
    for (const link of this.#links.values()) {
      for (const connection of link.connections.values()) {
        if (stalled) this.#markAlive(connection, now)
        this.#check(link, connection, now)
      }
      // Disconnect a peer that gossip no longer reaches. When a gossip stream breaks, gossipsub forgets the peer, but
      // neither closes the connection nor reopens the stream.
      if (
        isCheckDue &&
        now - link.openedAt > gossipStartTimeoutMs &&
        !this.#deps.isGossipFlowing(link.peer, link.connections.keys())
      )
        this.#drop(link, 'gossip does not reach the peer')
    }
  }

  #check(link: PeerLink, connection: PeerConnection, now: Millis): void {
    const { watchMs, deliver } = this.#deps
    const { pingAt, overdueAt, endAt } = this.#deadlinesOf(link, connection, now)
    if (endAt <= now) return this.#drop(link, 'the peer is silent')
    if (pingAt <= now + watchMs * intervalFactors.slack) {
      connection.pingedAt = now
      this.#sendHeartbeat(connection, 'ping')
    }
    if (overdueAt > now) return
    connection.isOverdue = true
    if (link.isConfirmedMember) deliver({ type: 'peer-overdue', peer: link.peer })
    if (now >= this.#alarmPausedUntil) this.#raiseAlarm(now)
  }

  #handlePeerRecovered(peer: NodeId): void {
    const { clock, watchMs, onPeerRecovered } = this.#deps
    if (clock.now() >= this.#outageUntil)
      this.#alarmPausedUntil = clock.now() + watchMs * intervalFactors.alarmPause
    onPeerRecovered(peer)
    // The timer may be set for the rare pings of an overdue peer.
    this.schedule()
  }

  #raiseAlarm(now: Millis): void {
    const { watchMs } = this.#deps
    const isNew = now >= this.#alarmUntil
    this.#alarmUntil = now + watchMs * intervalFactors.alarm
    if (isNew) for (const peer of this.#links.keys()) this.#pingSoon(peer, now)
  }

  /**
   * Caps the recorded idle time of a peer's connections when we begin to monitor the peer. Without the cap, a
   * long-idle peer could time out before we have pinged it.
   */
  #pingSoon(peer: NodeId, now: Millis): void {
    const idleMs = this.#deps.watchMs * intervalFactors.firstPing
    for (const connection of this.#links.get(peer)?.connections.values() ?? []) {
      if (!connection.isOverdue)
        connection.receivedAt = Math.max(connection.receivedAt, now - idleMs)
    }
  }

  #sendHeartbeat({ outbox }: PeerConnection, kind: 'ping' | 'pong'): void {
    const isSent = outbox.pushHeartbeat({ isPing: kind === 'ping', digest: this.digest })
    if (isSent) addToMessageCounts(this.#deps.traffic.sync.sent.beat, heartbeatFrameBytes)
  }

  #markAlive(connection: PeerConnection, now: Millis): void {
    connection.receivedAt = Math.max(connection.receivedAt, now)
    connection.isOverdue = false
  }
}
