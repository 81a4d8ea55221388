/**
 * Combines this node's findings with other nodes' reports to judge which nodes are alive, and updates routes and
 * connections.
 */

import { isLinkLocal } from '../ip/address.ts'
import { addressesIn } from '../ip/address-list.ts'
import { hostPrefix, type Prefix } from '../ip/prefix.ts'
import type { OwnRecord } from '../records/own-record.ts'
import { fullMeshMax, type Peers } from '../records/peers.ts'
import {
  dialAddresses,
  hasMoved,
  multiaddrOf,
  type NodeId,
  type NodeRecord,
  type Observed,
  portOf,
  recordIn,
} from '../records/record.ts'
import type { RecordCache } from '../records/record-cache.ts'
import type { RecordChange, RecordMap } from '../records/record-map.ts'
import { Sites } from '../records/sites.ts'
import { type Backoff, backoffMs } from '../step/backoff.ts'
import type { Context } from '../step/context.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import { Doubts } from './doubts.ts'
import { isDown, isGone, type Liveness, Observations } from './observations.ts'
import { type ProbeAnswer, Watch } from './watch.ts'

/** A deadline this late means that the process was not running. */
const pauseMs = 1_000
/** Time, in multiples of `watchMs`, before the watchers of a silent node miss it. */
const freshShare = 2
/**
 * After routes were turned, the state is stored within this time, so that agents that are killed together still know
 * of it when they restart.
 */
const rememberMs = 100
/** Withdrawing a report is not urgent, because no route depends on it. */
const retractMs = 4_000
/** The hosts of a site change their records together, and those of a rack fail together. */
const redrawMs = 100
/** Minimum time between two answers to nodes that miss this one: initially, and after repeated reports. */
const refuteBackoff: Backoff = { minMs: 1_000, maxMs: 60_000 }

export interface LivenessWorld {
  readonly records: RecordMap
  readonly peers: Peers
  readonly own: OwnRecord
  readonly cache: RecordCache
  /** More nodes to dial, because others report them gone for good. */
  ending(): Iterable<NodeId>
  /** Called with prefixes whose routes may have to change. */
  reselect(prefixes: readonly Prefix[]): void
  /** Publishes an answer to the nodes with these names, which miss this one. */
  refuteAbsence(by: readonly string[]): void
  /** Called once for a node that others reach and this one does not. */
  unreachable(node: NodeId): void
  /** Asks for another choice of peers. */
  redrawIn(delayMs: Millis): void
  /** Asks for a record without the reports that have ended. */
  retractIn(delayMs: Millis): void
  reclaimSoon(): void
}

/** A node that is not simply alive, and since when. */
export interface Missed {
  readonly state: Liveness
  readonly since: Millis
}

export class LivenessJudge {
  readonly sites: Sites
  readonly #context: Context
  readonly #world: LivenessWorld
  readonly #observations: Observations
  readonly #watch: Watch
  readonly #watchTimer: Timer
  readonly #suspectTimer: Timer
  readonly #refuteTimer: Timer
  readonly #missed = new Map<NodeId, Missed>()
  /** Nodes that others miss although they have sent this one a message recently. */
  readonly #suspects = new Set<NodeId>()
  readonly #doubts: Doubts
  /** Nodes that keep their routes only because the reports may be outdated. This node dials them itself. */
  readonly #doubted = new Set<NodeId>()
  /** When this node last answered reports about itself. */
  #answeredAt: Millis = Number.NEGATIVE_INFINITY
  /** Answers since the last calm minute. */
  #answers = 0

  constructor(context: Context, world: LivenessWorld) {
    const { records, peers, own, ending, unreachable } = world
    const { self } = context.config
    const incarnationOf = (node: NodeId) => records.record(node)?.version.incarnation
    this.#context = context
    this.#world = world
    this.sites = new Sites(self, records)
    this.#observations = new Observations(incarnationOf, this.sites)
    this.#watch = new Watch(
      {
        self,
        sites: this.sites,
        isResponsive: (node) => peers.isResponsive(node),
        isLost: (node) => peers.isOverdue(node) || peers.lostAt(node) !== undefined,
        isDialable: (node) => (records.record(node)?.addresses.length ?? 0) > 0,
        hasNextHop: (node) =>
          records.record(node)?.nextHops.some((hop) => !isLinkLocal(hop)) === true,
        isOverdue: (node) => peers.isOverdue(node),
        incarnationOf,
        missedBy: (node) =>
          this.#observations.votes(node).filter(({ author }) => author !== self).length,
        ending: () => [...ending(), ...this.#doubted],
        unreachable,
        incarnation: () => own.incarnation,
      },
      context.rng,
    )
    this.#doubts = new Doubts(context, (node) => this.#judge(node))
    this.#watchTimer = context.timer('watch', () => context.wake('liveness'))
    this.#suspectTimer = context.timer('suspects', () => this.#judgeSuspects())
    this.#refuteTimer = context.timer('refute', () => this.#refute())
  }

  of(node: NodeId): Liveness {
    return this.#missed.get(node)?.state ?? 'alive'
  }

  /** All nodes that are not simply alive. */
  get missed(): ReadonlyMap<NodeId, Missed> {
    return this.#missed
  }

  get observed(): Observed[] {
    return this.#watch.observed
  }

  get watched(): ReadonlySet<NodeId> {
    return this.#watch.span
  }

  /** True if the node is asked for heartbeats. A connected node is not dialled, so only they show that it has died. */
  isAsked(node: NodeId): boolean {
    return this.#watch.nearest.has(node) || this.#doubted.has(node)
  }

  misses(node: NodeId): boolean {
    return this.#watch.misses(node)
  }

  /** Names of the nodes that miss this one, in ascending order. */
  missersOf(node: NodeId): string[] {
    return this.#observations
      .about(node)
      .map(({ author }) => this.#world.records.nameOf(author))
      .sort()
  }

  restored(observed: readonly Observed[]): void {
    this.#watch.restored(observed)
  }

  /** Stored reports may be long outdated, so the time that a node has been missing starts here. */
  enteredSync(): void {
    const since = this.#context.now
    for (const [node, { state }] of this.#missed) this.#missed.set(node, { state, since })
    this.#context.wake('liveness')
  }

  /** Handles a change of an entry, and thereby of its author's reports. */
  changed(change: RecordChange): void {
    const { node, before, after } = change
    const isMoved = hasMoved(change) && this.sites.moved(node)
    const { observed = [] } = recordIn(after) ?? {}
    const { observed: publishedBefore = [] } = recordIn(before) ?? {}
    const isRestarted = before?.body.version.incarnation !== after?.body.version.incarnation
    const isSilent = observed.length + publishedBefore.length === 0
    if (isSilent && !isRestarted && !isMoved && before?.body.kind === after?.body.kind) return
    if (isRestarted && this.#missed.has(node)) this.#watch.refuted(this.#context.now)
    this.#doubts.changed(change)
    this.#judgeAll(this.#observations.update(node, observed))
    if (isMoved) {
      this.#judgeAll(this.#observations.subjects)
      this.#world.redrawIn(redrawMs)
    }
    this.#context.wake('liveness')
  }

  connected(peer: NodeId, address: string): void {
    const { peers, records } = this.#world
    const { now } = this.#context
    if (peers.size === 0) this.#doubts.returned(records.members)
    peers.connected(peer, address, now)
    this.#watch.received()
    // A node that had lost all connections and missed the others was itself missed. It answers without waiting for the
    // reports.
    if (peers.size === 1 && this.#watch.observed.length > 0) this.#answer()
    this.#companyChanged()
  }

  disconnected(peer: NodeId): void {
    const { peers, records } = this.#world
    if (records.record(peer)) peers.lost(peer, this.#context.now)
    peers.disconnected(peer)
    this.#companyChanged()
  }

  /** Handles any message from a peer. */
  received(peer: NodeId): void {
    const { peers } = this.#world
    this.#watch.received()
    if (peers.received(peer, this.#context.now)) this.#context.wake('liveness', 'lists')
  }

  overdue(peer: NodeId): void {
    this.#world.peers.overdue(peer)
    this.#context.wake('liveness')
  }

  probed(peer: NodeId, answer: ProbeAnswer): void {
    this.#watch.answered(
      peer,
      this.#isStranger(peer, answer) ? { type: 'silent' } : answer,
      this.#context.now,
    )
    if (answer.type === 'connected') this.received(peer)
    if (answer.type === 'silent' || answer.type === 'displaced') this.#doubts.end(peer)
    this.#context.wake('liveness')
  }

  /** Called at a deadline that was due at `dueAt`. If it is late, the process was suspended. */
  noticePause(dueAt: Millis): void {
    if (this.#context.now - dueAt >= pauseMs) this.#watch.paused(this.#context.now)
  }

  /** A handshake that timed out may have waited for this process. */
  starved(): void {
    this.#watch.starved(this.#context.now)
  }

  /** Watches the neighbours on the ring, dials silent ones, and publishes what it finds. */
  flush(): void {
    const context = this.#context
    if (!this.#context.isReady) return
    this.#watch.review(context.now)
    if (this.#watch.takeSpanChanged()) this.#world.redrawIn(0)
    for (const peer of this.#watch.take(context.now)) {
      const record = this.#world.records.record(peer)
      context.emit({ type: 'probe-peer', peer, addresses: record ? this.#addressesOf(record) : [] })
    }
    const news = this.#watch.takeNews()
    if (news === 'reported') {
      context.wake('record')
      this.#world.redrawIn(0)
    } else if (news === 'retracted') this.#world.retractIn(retractMs * (1 + context.rng()))
    this.#watchTimer.dueAt(this.#watch.nextDeadline())
  }

  /** Answers nodes that miss this one. Their reports apply only to its present incarnation. */
  #refute(): void {
    if (this.#observations.about(this.#context.config.self).length > 0) this.#answer()
  }

  /** Judges again the nodes that were kept alive only because they had just sent this node a message. */
  #judgeSuspects(): void {
    const nodes = [...this.#suspects]
    this.#suspects.clear()
    this.#judgeAll(nodes)
  }

  #addressesOf(record: NodeRecord): readonly string[] {
    const listed = this.sites.dialable(record.origin, dialAddresses(record))
    const last = this.#world.peers.dialledAt(record)
    return last ? [...new Set([...listed, multiaddrOf(last, portOf(record))])] : listed
  }

  /**
   * Called when this node gets its first connection or loses its last. Without any, it trusts only its own findings.
   */
  #companyChanged(): void {
    this.#judgeAll(this.#watch.observed.map(({ node }) => node))
    this.#context.wake('liveness')
  }

  /** One outside address may hide equal networks, so only a node of the same name displaces a hidden one. */
  #isStranger(node: NodeId, { type }: ProbeAnswer): boolean {
    const { records } = this.#world
    const record = records.record(node)
    return (
      type === 'displaced' &&
      !!record?.nat &&
      records.successorOf(record)?.record.name !== record.name
    )
  }

  #answer(): void {
    const { now, config } = this.#context
    if (!this.#context.isReady) return
    const isCalm = now - this.#answeredAt > refuteBackoff.maxMs
    this.#answers = isCalm ? 1 : this.#answers + 1
    this.#answeredAt = now
    this.#watch.probeAgain(now)
    this.#context.wake('liveness')
    this.#world.refuteAbsence(this.missersOf(config.self))
  }

  #judgeAll(nodes: Iterable<NodeId>): void {
    for (const node of nodes) this.#judge(node)
  }

  #judge(node: NodeId): void {
    const context = this.#context
    const { records, peers } = this.#world
    const { self } = context.config
    if (node === self) return this.#judgeSelf()
    const record = records.record(node)
    const loner = peers.size === 0 ? self : undefined
    const found = record ? this.#observations.state(node, loner) : 'alive'
    const was = this.of(node)
    const isDoubted = found === 'host-down' && !isGone(was) && !!record && this.#mayBeBack(record)
    if (!isDoubted) this.#doubted.delete(node)
    else if (!this.#doubted.has(node)) {
      this.#doubted.add(node)
      this.#world.redrawIn(redrawMs)
      context.wake('liveness')
    }
    const isSpared = isDoubted || (isGone(found) && !isGone(was) && this.#isFresh(node))
    const is = isSpared ? 'suspect' : found
    if (is === was) return
    if (is === 'alive') this.#missed.delete(node)
    else this.#missed.set(node, { state: is, since: context.now })
    if (is === 'alive' || was === 'alive') context.wake('features')
    if (isDown(is) || isDown(was)) this.#world.reclaimSoon()
    if (record) this.#report(record, is, was)
    else context.report(`missed/${node}`)
    if (isDown(is) !== isDown(was)) this.#world.redrawIn(records.size <= fullMeshMax ? 0 : redrawMs)
    if (record && isGone(is) !== isGone(was)) {
      this.#world.cache.storeSoon(rememberMs)
      const kept = record.kept.flatMap((list) => [...addressesIn(list)]).map(hostPrefix)
      const claimed = record.claims.map(({ prefix }) => prefix)
      this.#world.reselect([...claimed, ...record.extras, ...kept])
    }
    context.wake('liveness')
  }

  /**
   * True if this node got a message from the other one more recently than those who miss it can have. When a split network is whole
   * again, each half receives the other half's reports about nodes that it never lost. Those reports are ignored until
   * they are refuted.
   */
  #isFresh(node: NodeId): boolean {
    const { peers } = this.#world
    const { config, now } = this.#context
    const untilMs = peers.receivedAt(node) + freshShare * config.timing.watchMs
    if (!peers.isResponsive(node) || untilMs <= now) return false
    this.#suspects.add(node)
    this.#suspectTimer.dueIn(untilMs - now)
    return true
  }

  #mayBeBack({ origin, version, addresses }: NodeRecord): boolean {
    const canDial = addresses.length > 0 && this.sites.canDial(origin)
    return canDial && this.#doubts.has(origin, version.incarnation)
  }

  /** Answers a majority at once, and repeated single reports less and less often. */
  #judgeSelf(): void {
    const { config, now } = this.#context
    const words = this.#observations.about(config.self).length
    if (words === 0) return
    // Two reports turn routes away. A single one costs only a message per answer.
    const spacingMs = backoffMs(refuteBackoff, words > 1 ? 1 : this.#answers)
    this.#refuteTimer.dueIn(Math.max(0, this.#answeredAt + spacingMs - now))
  }

  #report(record: NodeRecord, is: Liveness, was: Liveness): void {
    const { origin: node } = record
    const { records } = this.#world
    const key = `missed/${node}`
    if (is !== 'alive' && is !== 'suspect') {
      const by = this.missersOf(node)
      const successor = is === 'displaced' ? records.successorOf(record) : undefined
      const name = successor ? record.name : records.nameOf(node)
      return this.#context.report(key, {
        code: 'node-down',
        node,
        name,
        state: is,
        by,
        ...(record.nat && { isHidden: true }),
        ...(successor && {
          successor: successor.record.origin,
          successorName: successor.record.name,
          at: successor.at.text,
        }),
      })
    }
    this.#context.report(key)
    if (isDown(was)) this.#context.note({ code: 'node-back', node, name: records.nameOf(node) })
  }
}
