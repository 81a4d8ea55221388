/**
 * Keeps track of connected peers. Each has one `peer-connected` and one `peer-disconnected`, however many connections
 * it has.
 */

import type { Connection, Stream } from '@libp2p/interface'
import type { WantedPeer } from '../../core/effect.ts'
import type { NodeId } from '../../core/records/record.ts'
import type { Millis } from '../../core/step/rng.ts'
import type { Clock } from '../../ports/clock.ts'
import { count, type SyncKind, type Traffic } from '../../ports/traffic.ts'
import type { TransportEvent } from '../../ports/transport.ts'
import { decodeMessage, splitDelta } from '../../wire/codec.ts'
import type { Verified } from '../../wire/verified.ts'
import type { Account } from './accounts.ts'
import { handshakeMs } from './handshake-limit.ts'
import { entriesPerTurn, type Inbox, type Reading, weightOf } from './inbox.ts'
import { remoteAddress } from './remote-address.ts'
import { beatBytes, decodeBeat, Outbox, readFrames } from './sync-stream.ts'

export interface LinksHost {
  readonly clock: Clock
  readonly watchMs: Millis
  readonly syncProtocol: string
  readonly verified: Verified
  readonly deliver: (event: TransportEvent) => void
  readonly lost: (peer: NodeId, livedMs: number) => void
  /** Called when an overdue peer answers again. */
  readonly recovered: (peer: NodeId) => void
  /** True if gossip flows in both directions over the peer's connections. */
  readonly gossips: (peer: NodeId, connections: Iterable<Connection>) => boolean
  readonly account: (connection: Connection) => Account
  /** Returns what the peer has shown in its handshake. */
  readonly credentialsOf?: (peer: NodeId) => { certificate?: Uint8Array; keyId?: string }
  readonly traffic: Traffic
  readonly inbox: Inbox
  readonly joins: () => boolean
}

interface Link {
  readonly peer: NodeId
  /** One per connection, oldest first. Heartbeats use all of them. */
  readonly lanes: Map<Connection, Lane>
  /**
   * The connection of its last message, which also gets the answers. If two agents have the same identity, each must
   * get the answers to its own questions.
   */
  spokenOn: Lane | undefined
  readonly openedAt: Millis
  readonly proof: PromiseWithResolvers<string>
  /** The peer has used a protocol of this cluster, and the core knows about it. */
  met: boolean
  /** Gossip has been seen to flow in both directions. */
  gossips: boolean
}

interface Lane {
  readonly connection: Connection
  readonly outbox: Outbox
  hasReceived: boolean
  /** The peer did not answer a heartbeat in time. */
  overdue: boolean
  /** When silence is counted from. */
  receivedAt: Millis
  askedAt: Millis
}

/**
 * Heartbeats are frames on the sync stream. libp2p's connection monitor would open a stream for each (2 ms of CPU at
 * both ends) and abort healthy connections after a stall of our own event loop. In multiples of `watchMs`: a watched
 * peer is asked after `askShare` of silence, then every `againShare`, and is overdue after `overdueShare`. Deadlines
 * within `slackShare` share a wake-up.
 */
const askShare = 1.3
const againShare = 0.5
const overdueShare = 2.3
const slackShare = 0.1
/** TCP repeats the earlier questions by itself, and a slow peer would have to read them all. */
const overdueAgainShare = 5
/** While a peer is overdue, the others are asked more often too, because this host may be the one that is cut off. */
const alarmShare = 4
/** No alarm for this long after a false one. Among overloaded hosts, each alarm would cause the next. */
const calmShare = 15
/** Peers that are not watched are asked after `askMs` of silence and disconnected after `silenceMs`. */
const ofOthers = { askMs: 18_000, silenceMs: 25_000 }
/** A new peer first has to open its streams. */
const settlingMs = 5_000
/** In multiples of `watchMs`. If a wake-up is later than this, the silence was this process's own fault. */
const stallShare = 0.5
/** A wake-up this late means that the process cannot keep up. */
const starvedMs = 500
/** How long gossipsub may take to attach to a connection, even on an overloaded host. */
const gossipMsMax = 30_000
/** Interval between checks that gossip reaches all peers. Each costs as much as a heartbeat. */
const gossipCheckMs = 10_000

const emptyRoot = '0'.repeat(16)

export class Links {
  readonly #host: LinksHost
  readonly #links = new Map<NodeId, Link>()
  #watched: ReadonlySet<NodeId> = new Set()
  #alarmUntil: Millis = 0
  #calmUntil: Millis = 0
  #wakeAt: Millis = Number.POSITIVE_INFINITY
  #cancelWaking: (() => void) | undefined
  #gossipCheckAt: Millis = 0
  #stopped = false
  #root = emptyRoot

  constructor(host: LinksHost) {
    this.#host = host
  }

  start(): void {
    this.#wakeWhenDue()
  }

  /** Nothing is delivered afterwards. */
  stop(): void {
    this.#stopped = true
    this.#cancelWaking?.()
    for (const { proof } of this.#links.values()) proof.resolve('stopped')
    this.#links.clear()
  }

  set root(root: string) {
    this.#root = root
  }

  /** Takes the complete list of wanted peers. */
  watch(peers: readonly WantedPeer[]): void {
    const now = this.#host.clock.now()
    const before = this.#watched
    this.#watched = new Set(peers.flatMap(({ id, watched }) => (watched ? [id] : [])))
    for (const id of this.#watched) if (!before.has(id)) this.#askSoon(id, now)
    this.#wakeWhenDue()
  }

  /**
   * Called when a new connection to an overdue peer succeeded. If the old one is still silent, the new one replaces it.
   * Otherwise the new one is closed.
   */
  refreshed(peer: NodeId): void {
    const link = this.#links.get(peer)
    const [first, ...others] = link?.lanes.values() ?? []
    const fresh = others.at(-1)
    if (!link || !first || !fresh) return
    if (first.overdue) return this.#drop(link, 'the peer answers on another connection alone')
    link.lanes.delete(fresh.connection)
    if (link.spokenOn === fresh) link.spokenOn = undefined
    abort(fresh.connection, 'the peer answers on the old connection')
  }

  has(peer: NodeId): boolean {
    return this.#links.has(peer)
  }

  get any(): boolean {
    return this.#links.size > 0
  }

  /** Returns the peers whose connections are so new that gossipsub does not use them yet. */
  awaitingGossip(): NodeId[] {
    return [...this.#links.values()].flatMap((link) => {
      link.gossips ||= this.#host.gossips(link.peer, link.lanes.keys())
      return link.met && !link.gossips ? link.peer : []
    })
  }

  /** Undefined if the peer is not connected. */
  connection(peer: NodeId): Connection | undefined {
    return this.#links.get(peer)?.lanes.keys().next().value
  }

  /**
   * Resolves with an empty text once the peer has used a protocol of this cluster, otherwise with the reason why it is
   * gone.
   */
  async prove(peer: NodeId): Promise<string> {
    return (await this.#links.get(peer)?.proof.promise) ?? 'the connection was closed at once'
  }

  opened(connection: Connection): void {
    if (this.#stopped || connection.status !== 'open') return
    const peer = connection.remotePeer.toString() as NodeId
    const link = this.#links.get(peer) ?? this.#begin(peer)
    const lane: Lane = {
      connection,
      outbox: new Outbox((reason) => this.#lose(link, lane, reason)),
      hasReceived: false,
      overdue: false,
      receivedAt: this.#host.clock.now() + settlingMs,
      askedAt: Number.NEGATIVE_INFINITY,
    }
    // Two peers that dial each other at the same time keep both connections. If the peer lost the first one and
    // returned with a new one, the first one falls silent.
    link.lanes.set(connection, lane)
    this.#wakeWhenDue()
    void this.#openStream(link, lane)
  }

  closed(connection: Connection): void {
    const link = this.#links.get(connection.remotePeer.toString() as NodeId)
    const lane = link?.lanes.get(connection)
    if (link && lane) this.#lose(link, lane, 'the connection was closed')
  }

  /** Called when the peer used a protocol of this cluster. Returns false if it is not connected. */
  met(peer: NodeId): boolean {
    const link = this.#links.get(peer)
    if (!link) return false
    if (link.met) return true
    link.met = true
    link.proof.resolve('')
    const [connection] = link.lanes.keys()
    const address = remoteAddress(connection)
    const credentials = this.#host.credentialsOf?.(peer)
    this.#host.deliver({ type: 'peer-connected', peer, address, ...credentials })
    return true
  }

  /** The peer may return and is then judged again. */
  disconnect(peer: NodeId): void {
    const link = this.#links.get(peer)
    if (link) this.#drop(link, 'this node gives it up')
  }

  send(peer: NodeId, word: SyncKind, frame: Uint8Array): void {
    const link = this.#links.get(peer)
    const [oldest] = link?.lanes.values() ?? []
    const { outbox } = link?.spokenOn ?? oldest ?? {}
    const isSent = word === 'delta' ? outbox?.pushDelta(frame) : outbox?.push(frame)
    if (isSent) count(this.#host.traffic.sync.sent[word], frame.length)
  }

  read(stream: Stream, connection: Connection): void {
    void readFrames(stream, (frame) => this.#received(connection, frame))
  }

  #begin(peer: NodeId): Link {
    const openedAt = this.#host.clock.now()
    const link: Link = {
      peer,
      lanes: new Map(),
      spokenOn: undefined,
      openedAt,
      proof: Promise.withResolvers<string>(),
      met: false,
      gossips: false,
    }
    this.#links.set(peer, link)
    return link
  }

  #received(connection: Connection, frame: Uint8Array): void {
    const peer = connection.remotePeer.toString() as NodeId
    const link = this.#links.get(peer)
    const lane = link?.lanes.get(connection)
    if (!link || !lane || !this.met(peer)) return
    lane.hasReceived = true
    if (lane.overdue) this.#recovered(peer)
    this.#noteReceipt(lane, this.#host.clock.now())
    const beat = decodeBeat(frame)
    const { received } = this.#host.traffic.sync
    if (beat) {
      count(received.beat, frame.length)
      if (beat.asks) this.#beat(lane, 'answer')
      return this.#host.deliver({ type: 'digest-received', peer, root: beat.root })
    }
    this.#host.inbox.push(peer, this.#reading(link, lane, frame), frame.length)
  }

  *#reading(link: Link, lane: Lane, frame: Uint8Array): Reading {
    const { peer } = link
    const { verified, traffic, deliver } = this.#host
    // A joining node has nothing more urgent to do, and would ask other peers for the same entries during a pause.
    const pauses = !this.#host.joins()
    for (const [at, part] of (pauses ? splitDelta(frame, entriesPerTurn) : [frame]).entries()) {
      if (this.#links.get(peer) !== link) return
      link.spokenOn = lane
      const account = this.#host.account(lane.connection)
      const decoded = decodeMessage(part, verified, account)
      if (at === 0)
        count(traffic.sync.received[decoded.ok ? decoded.value.type : 'broken'], frame.length)
      if (account.isBanned) return this.#drop(link, 'the peer forges')
      if (!decoded.ok) return
      const message = decoded.value
      // The core checks the signatures. Dropped credentials are offered again at the next comparison.
      if (message.type === 'papers' && !account.mayBringSigned(message.credentials.length)) return
      deliver({ type: 'sync-received', peer, message })
      if (pauses) yield weightOf(message)
    }
  }

  async #openStream(link: Link, lane: Lane): Promise<void> {
    try {
      const stream = await lane.connection.newStream(this.#host.syncProtocol, {
        signal: AbortSignal.timeout(handshakeMs.max),
      })
      if (this.#links.get(link.peer)?.lanes.get(lane.connection) !== lane) return
      lane.outbox.opened(stream)
      this.met(link.peer)
    } catch (thrown) {
      const foreign = thrown instanceof Error && thrown.name === 'UnsupportedProtocolError'
      this.#lose(link, lane, foreign ? 'it is an agent of another cluster' : String(thrown))
    }
  }

  /** Waking up too early does no harm: it only sets the next deadline. */
  #wakeWhenDue(): void {
    const { clock, watchMs } = this.#host
    const at = this.#nextDue(clock.now())
    if (this.#stopped || at >= this.#wakeAt) return
    this.#cancelWaking?.()
    this.#wakeAt = at
    this.#cancelWaking = clock.schedule(at, () => {
      this.#wakeAt = Number.POSITIVE_INFINITY
      const lateMs = clock.now() - at
      if (lateMs > starvedMs) this.#host.deliver({ type: 'starved' })
      this.#attendAll(lateMs > watchMs * stallShare)
      this.#wakeWhenDue()
    })
  }

  #nextDue(now: Millis): Millis {
    let next = this.#gossipCheckAt
    for (const link of this.#links.values()) {
      for (const lane of link.lanes.values()) {
        const { askAt, overdueAt, endAt } = this.#timesOf(link, lane, now)
        next = Math.min(next, askAt, overdueAt, endAt)
      }
    }
    return Math.max(now, next)
  }

  #timesOf({ peer }: Link, { receivedAt, askedAt, overdue }: Lane, now: Millis) {
    const { watchMs } = this.#host
    const isWatched = this.#watched.has(peer) || now < this.#alarmUntil
    const askMs = isWatched ? watchMs * askShare : ofOthers.askMs
    const isJudged = isWatched && !overdue
    return {
      askAt: Math.max(
        receivedAt + askMs,
        askedAt + watchMs * (overdue ? overdueAgainShare : againShare),
      ),
      overdueAt: isJudged ? receivedAt + watchMs * overdueShare : Number.POSITIVE_INFINITY,
      endAt: receivedAt + ofOthers.silenceMs,
    }
  }

  #attendAll(stalled: boolean): void {
    const now = this.#host.clock.now()
    const isCheckDue = now >= this.#gossipCheckAt
    if (isCheckDue) this.#gossipCheckAt = now + gossipCheckMs
    for (const link of this.#links.values()) {
      for (const lane of link.lanes.values()) {
        if (stalled) this.#noteReceipt(lane, now)
        this.#attend(link, lane, now)
      }
      // If its stream breaks, gossipsub drops the peer, but neither closes the connection nor tries again.
      if (
        isCheckDue &&
        now - link.openedAt > gossipMsMax &&
        !this.#host.gossips(link.peer, link.lanes.keys())
      )
        this.#drop(link, 'gossip does not reach the peer')
    }
  }

  #attend(link: Link, lane: Lane, now: Millis): void {
    const { watchMs, deliver } = this.#host
    const { askAt, overdueAt, endAt } = this.#timesOf(link, lane, now)
    if (endAt <= now) return this.#drop(link, 'the peer is silent')
    if (askAt <= now + watchMs * slackShare) {
      lane.askedAt = now
      this.#beat(lane, 'question')
    }
    if (overdueAt > now) return
    lane.overdue = true
    if (link.met) deliver({ type: 'peer-overdue', peer: link.peer })
    if (now >= this.#calmUntil) this.#raiseAlarm(now)
  }

  #recovered(peer: NodeId): void {
    const { clock, watchMs, recovered } = this.#host
    this.#calmUntil = clock.now() + watchMs * calmShare
    recovered(peer)
  }

  #raiseAlarm(now: Millis): void {
    const { watchMs } = this.#host
    const isNew = now >= this.#alarmUntil
    this.#alarmUntil = now + watchMs * alarmShare
    if (isNew) for (const peer of this.#links.keys()) this.#askSoon(peer, now)
  }

  /** A peer that has not been asked so far is not late yet. */
  #askSoon(peer: NodeId, now: Millis): void {
    const askedMs = this.#host.watchMs * askShare
    for (const lane of this.#links.get(peer)?.lanes.values() ?? []) {
      if (!lane.overdue) lane.receivedAt = Math.max(lane.receivedAt, now - askedMs)
    }
  }

  #beat({ outbox }: Lane, kind: 'question' | 'answer'): void {
    const isSent = outbox.beat({ asks: kind === 'question', root: this.#root })
    if (isSent) count(this.#host.traffic.sync.sent.beat, beatBytes)
  }

  #noteReceipt(lane: Lane, now: Millis): void {
    lane.receivedAt = Math.max(lane.receivedAt, now)
    lane.overdue = false
  }

  /**
   * gossipsub and the sync protocol do not move their streams to another connection, so the loss of one closes them
   * all, and the peer is dialled again. A connection that never carried anything does not count: the peer refused it
   * because it already had one.
   */
  #lose(link: Link, lane: Lane, reason: string): void {
    const [first] = link.lanes.values()
    if (lane === first || lane.hasReceived) {
      // A leaving node closes its connections right after its last messages.
      if (this.#links.get(link.peer) === link) this.#host.inbox.drain(link.peer)
      return this.#drop(link, reason)
    }
    link.lanes.delete(lane.connection)
    if (link.spokenOn === lane) link.spokenOn = undefined
    abort(lane.connection, reason)
  }

  #drop(link: Link, reason: string): void {
    if (this.#links.get(link.peer) !== link) return
    this.#links.delete(link.peer)
    link.proof.resolve(reason)
    for (const connection of link.lanes.keys()) abort(connection, reason)
    if (link.met) this.#host.deliver({ type: 'peer-disconnected', peer: link.peer })
    this.#host.lost(link.peer, this.#host.clock.now() - link.openedAt)
  }
}

function abort(connection: Connection, reason: string): void {
  try {
    connection.abort(new Error(reason))
  } catch {
    // libp2p throws if it cannot send its last frame because the connection is already closing.
  }
}
