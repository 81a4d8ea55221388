/**
 * Decides which nodes are alive, and updates routes and connections accordingly.
 *
 * This node probes its ring neighbours (watch.ts), and publishes failure reports in its record. The reports of all
 * nodes are combined into a state for each node (failure-reports.ts). A host that is reported as gone stays `suspect`, and
 * keeps its routes, if it has just sent us a message or if the reports may be stale. When this node is reported itself,
 * it raises its incarnation, which cancels all reports about it.
 */

import { isLinkLocal } from '../ip/address.ts'
import { addressesIn } from '../ip/address-list.ts'
import { type Prefix, singleAddressPrefix } from '../ip/prefix.ts'
import type { OwnRecord } from '../records/own-record.ts'
import { type ConnectedPeers, fullMeshNodeLimit } from '../records/peers.ts'
import {
  agentMultiaddrsOf,
  agentPortOf,
  type FailureReport,
  hasUnderlayChanged,
  multiaddrOf,
  type NodeId,
  type NodeRecord,
  recordUnlessTombstone,
} from '../records/record.ts'
import type { RecordCache } from '../records/record-cache.ts'
import type { RecordChange, RecordMap } from '../records/record-map.ts'
import { NatSites } from '../records/sites.ts'
import { type Backoff, backoffMs } from '../step/backoff.ts'
import type { AgentContext } from '../step/context.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import { FailureReportStore, isHostGone, isNodeDown, type Liveness } from './failure-reports.ts'
import { PossiblyStaleFailureReports } from './stale-reports.ts'
import { type PeerProbeResult, RingFailureDetector } from './watch.ts'

/** If a timer fires this late, the process is assumed to have been suspended. */
const pauseMs = 1_000
/** How long a node must be silent before it can be reported as down, in multiples of `watchMs`. */
const silenceFactorMin = 2
/**
 * Delay before records are written to disk after a node's failure or recovery has changed routes. It is short, so that
 * the change survives even if all agents are killed at once.
 */
const rememberMs = 100
/**
 * How long to wait before withdrawing a report that a node has failed. The withdrawal changes no route, so it is not
 * urgent.
 */
const retractMs = 4_000
/**
 * Delay before recomputing which peers to connect to. It batches changes that come in bursts, as when all hosts behind
 * one NAT update their records, or a whole rack fails.
 */
const redrawMs = 100
/**
 * When other nodes report this node as down, it announces that it is alive. This is the backoff between those
 * announcements.
 */
const refuteBackoff: Backoff = { minMs: 1_000, maxMs: 60_000 }

export interface LivenessTrackerDeps {
  readonly records: RecordMap
  readonly peers: ConnectedPeers
  readonly own: OwnRecord
  readonly cache: RecordCache
  /**
   * Returns the nodes whose eviction is pending. This node probes them in addition to the neighbours that it normally
   * monitors.
   */
  ending(): Iterable<NodeId>
  /** Called with prefixes whose routes may have to change. */
  reselect(prefixes: readonly Prefix[]): void
  /** Announces that this node is alive, which cancels the failure reports about it. `by` names the reporters. */
  refuteAbsence(by: readonly string[]): void
  /** Called once for a node that other nodes can reach but this node cannot. */
  unreachable(node: NodeId): void
  /** Schedules a recomputation of the peers to connect to. */
  redrawIn(delayMs: Millis): void
  /**
   * Schedules the publication of this node's record, so that other nodes learn that it has withdrawn failure reports.
   */
  retractIn(delayMs: Millis): void
  reclaimSoon(): void
}

/** The state of a node that is suspect or down, and when that state began. */
export interface NodeOutage {
  readonly state: Liveness
  readonly since: Millis
}

export class LivenessTracker {
  readonly sites: NatSites
  readonly #context: AgentContext
  readonly #deps: LivenessTrackerDeps
  readonly #observations: FailureReportStore
  readonly #watch: RingFailureDetector
  readonly #watchTimer: Timer
  readonly #suspectTimer: Timer
  readonly #refuteTimer: Timer
  readonly #missed = new Map<NodeId, NodeOutage>()
  /** Nodes that are reported as down although they recently sent this node a message. */
  readonly #suspects = new Set<NodeId>()
  readonly #staleReports: PossiblyStaleFailureReports
  /**
   * Nodes that are reported as down, but may have recovered since. This node keeps its routes to them while it dials
   * them to check.
   */
  readonly #doubted = new Set<NodeId>()
  /** When this node last refuted failure reports about itself. */
  #refutedAt: Millis = Number.NEGATIVE_INFINITY
  /** How often this node has recently denied reports that it is down. Reset after a minute without a denial. */
  #recentRefutations = 0

  constructor(context: AgentContext, deps: LivenessTrackerDeps) {
    const { records, peers, own, ending, unreachable } = deps
    const { self } = context.config
    const incarnationOf = (node: NodeId) => records.record(node)?.version.incarnation
    this.#context = context
    this.#deps = deps
    this.sites = new NatSites(self, records)
    this.#observations = new FailureReportStore(incarnationOf, this.sites)
    this.#watch = new RingFailureDetector(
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
    this.#staleReports = new PossiblyStaleFailureReports(context, (node) => this.#evaluate(node))
    this.#watchTimer = context.timer('watch', () => context.wake('liveness'))
    this.#suspectTimer = context.timer('suspects', () => this.#reevaluateSuspects())
    this.#refuteTimer = context.timer('refute', () => this.#refute())
  }

  of(node: NodeId): Liveness {
    return this.#missed.get(node)?.state ?? 'alive'
  }

  /** All nodes that are suspect or down. */
  get missed(): ReadonlyMap<NodeId, NodeOutage> {
    return this.#missed
  }

  get observed(): FailureReport[] {
    return this.#watch.observed
  }

  get watched(): ReadonlySet<NodeId> {
    return this.#watch.span
  }

  /**
   * True if the node must be monitored with frequent heartbeats. Nodes are not probed by dialling while they are
   * connected, so only missed heartbeats reveal their failure.
   */
  needsHeartbeats(node: NodeId): boolean {
    return this.#watch.nearest.has(node) || this.#doubted.has(node)
  }

  misses(node: NodeId): boolean {
    return this.#watch.misses(node)
  }

  /** Returns the sorted names of the nodes that report `node` as down. */
  reportersOf(node: NodeId): string[] {
    return this.#observations
      .about(node)
      .map(({ author }) => this.#deps.records.nameOf(author))
      .sort()
  }

  restored(observed: readonly FailureReport[]): void {
    this.#watch.restored(observed)
  }

  /**
   * Called once this node has synchronized with the cluster. Resets the downtime of every failed node to zero, because
   * the failure reports restored from disk may be long outdated.
   */
  enteredSync(): void {
    const since = this.#context.now
    for (const [node, { state }] of this.#missed) this.#missed.set(node, { state, since })
    this.#context.wake('liveness')
  }

  /** Handles a change to a node's record or tombstone, which may bring new failure reports. */
  changed(change: RecordChange): void {
    const { node, before, after } = change
    const isMoved = hasUnderlayChanged(change) && this.sites.moved(node)
    const { observed = [] } = recordUnlessTombstone(after) ?? {}
    const { observed: publishedBefore = [] } = recordUnlessTombstone(before) ?? {}
    const isRestarted = before?.body.version.incarnation !== after?.body.version.incarnation
    const isSilent = observed.length + publishedBefore.length === 0
    if (isSilent && !isRestarted && !isMoved && before?.body.kind === after?.body.kind) return
    if (isRestarted && this.#missed.has(node)) this.#watch.refuted(this.#context.now)
    this.#staleReports.changed(change)
    this.#evaluateAll(this.#observations.update(node, observed))
    if (isMoved) {
      this.#evaluateAll(this.#observations.subjects)
      this.#deps.redrawIn(redrawMs)
    }
    this.#context.wake('liveness')
  }

  connected(peer: NodeId, address: string): void {
    const { peers, records } = this.#deps
    const { now } = this.#context
    if (peers.size === 0) this.#staleReports.returned(records.members)
    peers.connected(peer, address, now)
    this.#watch.received()
    // If this is our only connection, we were cut off until now, and other nodes have probably reported us as down.
    // Refute those reports without waiting to receive them.
    if (peers.size === 1 && this.#watch.observed.length > 0) this.#answer()
    this.#connectionsChanged()
  }

  disconnected(peer: NodeId): void {
    const { peers, records } = this.#deps
    if (records.record(peer)) peers.lost(peer, this.#context.now)
    peers.disconnected(peer)
    this.#connectionsChanged()
  }

  /** Records that a message has arrived from the peer. A message of any type shows that the peer is alive. */
  received(peer: NodeId): void {
    const { peers } = this.#deps
    this.#watch.received()
    if (peers.received(peer, this.#context.now)) this.#context.wake('liveness', 'lists')
  }

  overdue(peer: NodeId): void {
    this.#deps.peers.overdue(peer)
    this.#context.wake('liveness')
  }

  probed(peer: NodeId, answer: PeerProbeResult): void {
    this.#watch.answered(
      peer,
      this.#isUnrelatedNode(peer, answer) ? { type: 'silent' } : answer,
      this.#context.now,
    )
    if (answer.type === 'connected') this.received(peer)
    if (answer.type === 'silent' || answer.type === 'displaced') this.#staleReports.end(peer)
    this.#context.wake('liveness')
  }

  /**
   * Detects that this process was suspended, by checking whether the timer due at `dueAt` fired late. If so, discards
   * the evidence that peers have failed, because we were not running to hear from them.
   */
  noticePause(dueAt: Millis): void {
    if (this.#context.now - dueAt >= pauseMs) this.#watch.paused(this.#context.now)
  }

  /**
   * Called when this process is starved of CPU. Discards the evidence that peers have failed, because even a handshake
   * with a healthy peer may have timed out.
   */
  starved(): void {
    this.#watch.starved(this.#context.now)
  }

  /**
   * Checks this node's neighbours on the ring of node ids, dials those that are unresponsive, and publishes the
   * resulting failure reports.
   */
  flush(): void {
    const context = this.#context
    if (!this.#context.isReady) return
    this.#watch.review(context.now)
    if (this.#watch.takeSpanChanged()) this.#deps.redrawIn(0)
    for (const peer of this.#watch.take(context.now)) {
      const record = this.#deps.records.record(peer)
      context.emit({ type: 'probe-peer', peer, addresses: record ? this.#addressesOf(record) : [] })
    }
    const news = this.#watch.takeNews()
    if (news === 'reported') {
      context.wake('record')
      this.#deps.redrawIn(0)
    } else if (news === 'retracted') this.#deps.retractIn(retractMs * (1 + context.rng()))
    this.#watchTimer.dueAt(this.#watch.nextDeadline())
  }

  /** Refutes any failure reports about this node's current incarnation. */
  #refute(): void {
    if (this.#observations.about(this.#context.config.self).length > 0) this.#answer()
  }

  /**
   * Re-evaluates the suspect nodes. They were reported as down, but we postponed the verdict because they had just
   * sent us a message.
   */
  #reevaluateSuspects(): void {
    const nodes = [...this.#suspects]
    this.#suspects.clear()
    this.#evaluateAll(nodes)
  }

  #addressesOf(record: NodeRecord): readonly string[] {
    const listed = this.sites.dialable(record.origin, agentMultiaddrsOf(record))
    const last = this.#deps.peers.dialledAt(record)
    return last ? [...new Set([...listed, multiaddrOf(last, agentPortOf(record))])] : listed
  }

  /**
   * Called after a connection has opened or closed. Re-evaluates the nodes that we report as down, because the rule
   * changes when we have no connections at all: our own report is then enough to mark a node as down.
   */
  #connectionsChanged(): void {
    this.#evaluateAll(this.#watch.observed.map(({ node }) => node))
    this.#context.wake('liveness')
  }

  /**
   * True if we probed a node behind NAT and an unrelated node answered. This happens when two LANs share a public
   * address and use the same private addresses. False if both nodes have the same name, because we then assume that
   * one has replaced the other.
   */
  #isUnrelatedNode(node: NodeId, { type }: PeerProbeResult): boolean {
    const { records } = this.#deps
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
    const isCalm = now - this.#refutedAt > refuteBackoff.maxMs
    this.#recentRefutations = isCalm ? 1 : this.#recentRefutations + 1
    this.#refutedAt = now
    this.#watch.probeAgain(now)
    this.#context.wake('liveness')
    this.#deps.refuteAbsence(this.reportersOf(config.self))
  }

  #evaluateAll(nodes: Iterable<NodeId>): void {
    for (const node of nodes) this.#evaluate(node)
  }

  #evaluate(node: NodeId): void {
    const context = this.#context
    const { records, peers } = this.#deps
    const { self } = context.config
    if (node === self) return this.#scheduleRefutation()
    const record = records.record(node)
    const loner = peers.size === 0 ? self : undefined
    const found = record ? this.#observations.state(node, loner) : 'alive'
    const was = this.of(node)
    const isDoubted =
      found === 'host-down' && !isHostGone(was) && !!record && this.#mayBeBack(record)
    if (!isDoubted) this.#doubted.delete(node)
    else if (!this.#doubted.has(node)) {
      this.#doubted.add(node)
      this.#deps.redrawIn(redrawMs)
      context.wake('liveness')
    }
    const isSpared = isDoubted || (isHostGone(found) && !isHostGone(was) && this.#isFresh(node))
    const is = isSpared ? 'suspect' : found
    if (is === was) return
    if (is === 'alive') this.#missed.delete(node)
    else this.#missed.set(node, { state: is, since: context.now })
    if (is === 'alive' || was === 'alive') context.wake('features')
    if (isNodeDown(is) || isNodeDown(was)) this.#deps.reclaimSoon()
    if (record) this.#report(record, is, was)
    else context.report(`missed/${node}`)
    if (isNodeDown(is) !== isNodeDown(was))
      this.#deps.redrawIn(records.size <= fullMeshNodeLimit ? 0 : redrawMs)
    if (record && isHostGone(is) !== isHostGone(was)) {
      this.#deps.cache.storeSoon(rememberMs)
      const kept = record.kept.flatMap((list) => [...addressesIn(list)]).map(singleAddressPrefix)
      const claimed = record.claims.map(({ prefix }) => prefix)
      this.#deps.reselect([...claimed, ...record.extras, ...kept])
    }
    context.wake('liveness')
  }

  /**
   * True if the node has sent us a message so recently that any reports of its failure must be outdated. When a
   * network partition heals, outdated reports arrive from nodes that were cut off from it. We ignore them for a while,
   * so that the node has time to refute them.
   */
  #isFresh(node: NodeId): boolean {
    const { peers } = this.#deps
    const { config, now } = this.#context
    const untilMs = peers.receivedAt(node) + silenceFactorMin * config.timing.watchMs
    if (!peers.isResponsive(node) || untilMs <= now) return false
    this.#suspects.add(node)
    this.#suspectTimer.dueIn(untilMs - now)
    return true
  }

  #mayBeBack({ origin, version, addresses }: NodeRecord): boolean {
    const canDial = addresses.length > 0 && this.sites.canDial(origin)
    return canDial && this.#staleReports.has(origin, version.incarnation)
  }

  /**
   * If other nodes have reported this node as down, schedules a refutation to show that it is alive. The refutation is
   * sent promptly if there are several reports, and with backoff if there is only one.
   */
  #scheduleRefutation(): void {
    const { config, now } = this.#context
    const words = this.#observations.about(config.self).length
    if (words === 0) return
    // If two or more nodes report us as down, the cluster stops routing to us, so answer with the minimum delay. A
    // single report affects no route, so the answer can back off.
    const spacingMs = backoffMs(refuteBackoff, words > 1 ? 1 : this.#recentRefutations)
    this.#refuteTimer.dueIn(Math.max(0, this.#refutedAt + spacingMs - now))
  }

  #report(record: NodeRecord, is: Liveness, was: Liveness): void {
    const { origin: node } = record
    const { records } = this.#deps
    const key = `missed/${node}`
    if (is !== 'alive' && is !== 'suspect') {
      const by = this.reportersOf(node)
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
    if (isNodeDown(was)) this.#context.note({ code: 'node-back', node, name: records.nameOf(node) })
  }
}
