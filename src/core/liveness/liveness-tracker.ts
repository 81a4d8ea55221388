/**
 * Decides which nodes are alive, and updates routes and connections accordingly.
 *
 * This node probes its ring neighbours (ring-failure-detector.ts), and publishes failure reports in its record. The reports of all
 * nodes are combined into a state for each node (failure-report-store.ts). A host that is reported as gone stays `suspect`,
 * and keeps its routes, if it has just sent us a message or if the reports may be stale. When this node is reported
 * itself, it raises its incarnation, which cancels all reports about it.
 */

import { isLinkLocal } from '../ip/address.ts'
import { addressesIn } from '../ip/address-list.ts'
import { type Prefix, singleAddressPrefix } from '../ip/prefix.ts'
import { type ConnectedPeers, fullMeshNodeLimit } from '../records/connected-peers.ts'
import { NatSites } from '../records/nat-sites.ts'
import type { OwnRecord } from '../records/own-record.ts'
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
import type { RecordDiskCache } from '../records/record-disk-cache.ts'
import type { RecordChange, RecordMap } from '../records/record-map.ts'
import type { AgentContext } from '../step/agent-context.ts'
import { type Backoff, backoffMs } from '../step/backoff.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import {
  FailureReportStore,
  isAgentOrHostDown,
  isHostGone,
  type Liveness,
} from './failure-report-store.ts'
import { PossiblyStaleFailureReports } from './possibly-stale-failure-reports.ts'
import { type PeerProbeResult, RingFailureDetector } from './ring-failure-detector.ts'

/** If a timer fires this late, the process is assumed to have been suspended. */
const suspensionThresholdMs = 1_000
/** How long a node must be silent before it can be reported as down, in multiples of `watchMs`. */
const silenceFactorMin = 2
/**
 * Delay before records are written to disk after a node's failure or recovery has changed routes. It is short, so that
 * the change survives even if all agents are killed at once.
 */
const storeRecordsDelayMs = 100
/**
 * How long to wait before withdrawing a report that a node has failed. The withdrawal changes no route, so it is not
 * urgent.
 */
const withdrawReportDelayMs = 4_000
/**
 * Delay before recomputing which peers to connect to. It batches changes that come in bursts, as when all hosts behind
 * one NAT update their records, or a whole rack fails.
 */
const recomputePeersDelayMs = 100
/**
 * The backoff between this node's announcements that it is alive, which it sends whenever other nodes report it as
 * down.
 */
const refuteBackoff: Backoff = { minMs: 1_000, maxMs: 60_000 }

export interface LivenessTrackerDeps {
  readonly records: RecordMap
  readonly peers: ConnectedPeers
  readonly own: OwnRecord
  readonly cache: RecordDiskCache
  /**
   * Returns the nodes whose eviction is pending. This node probes them in addition to the neighbours that it normally
   * monitors.
   */
  nodesPendingEviction(): Iterable<NodeId>
  /** Called with prefixes whose routes may have to change. */
  reselectRoutes(prefixes: readonly Prefix[]): void
  /** Announces that this node is alive, which cancels the failure reports about it. `by` names the reporters. */
  refuteFailureReports(by: readonly string[]): void
  /** Called once for a node that other nodes can reach but this node cannot. */
  onUnreachableFromHere(node: NodeId): void
  /** Schedules a recomputation of the peers to connect to. */
  recomputePeersIn(delayMs: Millis): void
  /**
   * Schedules the publication of this node's record, so that other nodes learn that it has withdrawn failure reports.
   */
  publishWithdrawalIn(delayMs: Millis): void
  scheduleAutoEviction(): void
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
  readonly #failureReports: FailureReportStore
  readonly #failureDetector: RingFailureDetector
  readonly #watchTimer: Timer
  readonly #suspectTimer: Timer
  readonly #refuteTimer: Timer
  readonly #outages = new Map<NodeId, NodeOutage>()
  /** Nodes that are reported as down although they recently sent this node a message. */
  readonly #recentlyHeardSuspects = new Set<NodeId>()
  readonly #staleReports: PossiblyStaleFailureReports
  /**
   * Nodes that are reported as down, but may have recovered. We keep routing to each until we have tried to dial it.
   */
  readonly #possiblyRecovered = new Set<NodeId>()
  /** When this node last refuted failure reports about itself. */
  #refutedAt: Millis = Number.NEGATIVE_INFINITY
  /** How often this node has recently denied reports that it is down. Reset after a minute without a denial. */
  #recentRefutations = 0

  constructor(context: AgentContext, deps: LivenessTrackerDeps) {
    const { records, peers, own, nodesPendingEviction, onUnreachableFromHere } = deps
    const { self } = context.config
    const incarnationOf = (node: NodeId) => records.record(node)?.version.incarnation
    this.#context = context
    this.#deps = deps
    this.sites = new NatSites(self, records)
    this.#failureReports = new FailureReportStore(incarnationOf, this.sites)
    this.#failureDetector = new RingFailureDetector(
      {
        self,
        sites: this.sites,
        isResponsive: (node) => peers.isResponsive(node),
        hasLostContact: (node) =>
          peers.hasMissedHeartbeat(node) || peers.disconnectedAt(node) !== undefined,
        isDialable: (node) => (records.record(node)?.addresses.length ?? 0) > 0,
        hasNextHop: (node) =>
          records.record(node)?.nextHops.some((hop) => !isLinkLocal(hop)) === true,
        hasMissedHeartbeat: (node) => peers.hasMissedHeartbeat(node),
        incarnationOf,
        countOtherReporters: (node) =>
          this.#failureReports.reportsThatCount(node).filter(({ author }) => author !== self)
            .length,
        nodesPendingEviction: () => [...nodesPendingEviction(), ...this.#possiblyRecovered],
        onUnreachableFromHere,
        incarnation: () => own.incarnation,
      },
      context.rng,
    )
    this.#staleReports = new PossiblyStaleFailureReports(context, (node) => this.#evaluate(node))
    this.#watchTimer = context.createTimer('watch', () => context.wake('liveness'))
    this.#suspectTimer = context.createTimer('suspects', () => this.#reevaluateSuspects())
    this.#refuteTimer = context.createTimer('refute', () => this.#refuteIfReported())
  }

  stateOf(node: NodeId): Liveness {
    return this.#outages.get(node)?.state ?? 'alive'
  }

  /** All nodes that are suspect or down. */
  get outages(): ReadonlyMap<NodeId, NodeOutage> {
    return this.#outages
  }

  get ownFailureReports(): FailureReport[] {
    return this.#failureDetector.ownFailureReports
  }

  get monitoredNodes(): ReadonlySet<NodeId> {
    return this.#failureDetector.monitoredNodes
  }

  /**
   * True if the node must be monitored with frequent heartbeats. Nodes are not probed by dialling while they are
   * connected, so only missed heartbeats reveal their failure.
   */
  needsHeartbeats(node: NodeId): boolean {
    return this.#failureDetector.heartbeatNeighbours.has(node) || this.#possiblyRecovered.has(node)
  }

  hasDetectedFailure(node: NodeId): boolean {
    return this.#failureDetector.hasDetectedFailure(node)
  }

  /** Returns the sorted names of the nodes that report `node` as down. */
  reportersOf(node: NodeId): string[] {
    return this.#failureReports
      .reportsAbout(node)
      .map(({ author }) => this.#deps.records.nameOf(author))
      .sort()
  }

  restoreFailureReports(observed: readonly FailureReport[]): void {
    this.#failureDetector.restoreFailureReports(observed)
  }

  /**
   * Called once this node has synchronized with the cluster. Resets the downtime of every failed node to zero, because
   * the failure reports restored from disk may be long outdated.
   */
  handleInitialSync(): void {
    const since = this.#context.now
    for (const [node, { state }] of this.#outages) this.#outages.set(node, { state, since })
    this.#context.wake('liveness')
  }

  /** Handles a change to a node's record or tombstone, which may bring new failure reports. */
  handleRecordChange(change: RecordChange): void {
    const { node, before, after } = change
    const isMoved = hasUnderlayChanged(change) && this.sites.handleLocationChange(node)
    const { observed = [] } = recordUnlessTombstone(after) ?? {}
    const { observed: publishedBefore = [] } = recordUnlessTombstone(before) ?? {}
    const isRestarted = before?.body.version.incarnation !== after?.body.version.incarnation
    const hasNoReports = observed.length + publishedBefore.length === 0
    if (hasNoReports && !isRestarted && !isMoved && before?.body.kind === after?.body.kind) return
    if (isRestarted && this.#outages.has(node)) {
      this.#failureDetector.recordRefutation(this.#context.now)
      const record = recordUnlessTombstone(after)
      if (record) this.#staleReports.handleReturnOf(record)
    }
    this.#staleReports.handleRecordChange(change)
    this.#evaluateAll(this.#failureReports.update(node, observed))
    if (isMoved) {
      this.#evaluateAll(this.#failureReports.reportedNodes)
      this.#deps.recomputePeersIn(recomputePeersDelayMs)
    }
    this.#context.wake('liveness')
  }

  handlePeerConnected(peer: NodeId, address: string): void {
    const { peers, records } = this.#deps
    const { now } = this.#context
    if (peers.size === 0) this.#staleReports.handleReconnect(records.members)
    peers.markConnected(peer, address, now)
    this.#failureDetector.recordMessageReceived()
    // If this is our only connection, we were cut off until now, and other nodes have probably reported us as down.
    // Refute those reports without waiting to receive them.
    if (peers.size === 1 && this.#failureDetector.ownFailureReports.length > 0)
      this.#announceAlive()
    this.#handleConnectionChange()
  }

  handlePeerDisconnected(peer: NodeId): void {
    const { peers, records } = this.#deps
    if (records.record(peer)) peers.recordLostConnection(peer, this.#context.now)
    peers.markDisconnected(peer)
    this.#handleConnectionChange()
  }

  /** Records that a message has arrived from the peer. A message of any type shows that the peer is alive. */
  recordMessageFrom(peer: NodeId): void {
    const { peers } = this.#deps
    this.#failureDetector.recordMessageReceived()
    if (peers.recordMessageFrom(peer, this.#context.now)) this.#context.wake('liveness', 'lists')
  }

  handleMissedHeartbeat(peer: NodeId): void {
    this.#deps.peers.markHeartbeatMissed(peer)
    this.#context.wake('liveness')
  }

  handleProbeResult(peer: NodeId, answer: PeerProbeResult): void {
    this.#failureDetector.handleProbeResult(
      peer,
      this.#isUnrelatedNode(peer, answer) ? { type: 'silent' } : answer,
      this.#context.now,
    )
    if (answer.type === 'connected') this.recordMessageFrom(peer)
    if (answer.type === 'silent' || answer.type === 'displaced')
      this.#staleReports.trustReportsAbout(peer)
    this.#context.wake('liveness')
  }

  /**
   * Detects that this process was suspended, from a timer that fired long after `dueAt`. If it was, forgets any
   * suspicion of peers, because we could not hear them while suspended.
   */
  detectSuspension(dueAt: Millis): void {
    if (this.#context.now - dueAt >= suspensionThresholdMs)
      this.#failureDetector.discardFailureEvidence(this.#context.now)
  }

  /**
   * Called when this process is starved of CPU. Discards the evidence that peers have failed, because even a handshake
   * with a healthy peer may have timed out.
   */
  handleCpuStarvation(): void {
    this.#failureDetector.handleCpuStarvation(this.#context.now)
  }

  /**
   * Checks this node's neighbours on the ring of node ids, dials those that are unresponsive, and publishes the
   * resulting failure reports.
   */
  flush(): void {
    const context = this.#context
    if (!this.#context.isReady) return
    this.#failureDetector.updateMonitoredNodes(context.now)
    if (this.#failureDetector.takeMonitoredSetChanged()) this.#deps.recomputePeersIn(0)
    for (const peer of this.#failureDetector.takeNodesToProbe(context.now)) {
      const record = this.#deps.records.record(peer)
      context.emit({ type: 'probe-peer', peer, addresses: record ? this.#addressesOf(record) : [] })
    }
    const news = this.#failureDetector.takeReportChange()
    if (news === 'reported') {
      context.wake('record')
      this.#deps.recomputePeersIn(0)
    } else if (news === 'retracted')
      this.#deps.publishWithdrawalIn(withdrawReportDelayMs * (1 + context.rng()))
    this.#watchTimer.dueAt(this.#failureDetector.nextDeadline())
  }

  /** Refutes any failure reports about this node's current incarnation. */
  #refuteIfReported(): void {
    if (this.#failureReports.reportsAbout(this.#context.config.self).length > 0)
      this.#announceAlive()
  }

  /**
   * Re-evaluates the suspect nodes. They were reported as down, but we postponed the verdict because they had just
   * sent us a message.
   */
  #reevaluateSuspects(): void {
    const nodes = [...this.#recentlyHeardSuspects]
    this.#recentlyHeardSuspects.clear()
    this.#evaluateAll(nodes)
  }

  #addressesOf(record: NodeRecord): readonly string[] {
    const listed = this.sites.dialableAddresses(record.origin, agentMultiaddrsOf(record))
    const last = this.#deps.peers.unlistedDialledAddress(record)
    return last ? [...new Set([...listed, multiaddrOf(last, agentPortOf(record))])] : listed
  }

  /**
   * Re-evaluates the nodes that we cannot reach, after a connection has opened or closed. Connections matter because,
   * with no peer left to confirm a failure, our own observation is enough to mark a node as down.
   */
  #handleConnectionChange(): void {
    this.#evaluateAll(this.#failureDetector.ownFailureReports.map(({ node }) => node))
    this.#context.wake('liveness')
  }

  /**
   * True if `node` is behind NAT and our probe was answered by an unrelated node (`displaced`) with the same private
   * address on another LAN. False if both nodes have the same name, which suggests that `node` was replaced.
   */
  #isUnrelatedNode(node: NodeId, { type }: PeerProbeResult): boolean {
    const { records } = this.#deps
    const record = records.record(node)
    return (
      type === 'displaced' &&
      !!record?.nat &&
      records.findAddressTakeover(record)?.record.name !== record.name
    )
  }

  #announceAlive(): void {
    const { now, config } = this.#context
    if (!this.#context.isReady) return
    const isCalm = now - this.#refutedAt > refuteBackoff.maxMs
    this.#recentRefutations = isCalm ? 1 : this.#recentRefutations + 1
    this.#refutedAt = now
    this.#failureDetector.probeAgain(now)
    this.#context.wake('liveness')
    this.#deps.refuteFailureReports(this.reportersOf(config.self))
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
    const isolatedSelf = peers.size === 0 ? self : undefined
    const found = record ? this.#failureReports.livenessOf(node, isolatedSelf) : 'alive'
    const was = this.stateOf(node)
    const isDoubted =
      found === 'host-down' && !isHostGone(was) && !!record && this.#mayHaveRecovered(record)
    if (!isDoubted) this.#possiblyRecovered.delete(node)
    else if (!this.#possiblyRecovered.has(node)) {
      this.#possiblyRecovered.add(node)
      this.#deps.recomputePeersIn(recomputePeersDelayMs)
      context.wake('liveness')
    }
    const isSpared =
      isDoubted || (isHostGone(found) && !isHostGone(was) && this.#wasHeardRecently(node))
    const is = isSpared ? 'suspect' : found
    if (is === was) return
    if (is === 'alive') this.#outages.delete(node)
    else this.#outages.set(node, { state: is, since: context.now })
    if (is === 'alive' || was === 'alive') context.wake('features')
    if (isAgentOrHostDown(is) || isAgentOrHostDown(was)) this.#deps.scheduleAutoEviction()
    if (record) this.#reportStateChange(record, is, was)
    else context.reportProblems(`missed/${node}`)
    this.#reportCutOff()
    if (isAgentOrHostDown(is) !== isAgentOrHostDown(was))
      this.#deps.recomputePeersIn(records.size <= fullMeshNodeLimit ? 0 : recomputePeersDelayMs)
    if (record && isHostGone(is) !== isHostGone(was)) {
      this.#deps.cache.storeSoon(storeRecordsDelayMs)
      const kept = record.kept.flatMap((list) => [...addressesIn(list)]).map(singleAddressPrefix)
      const claimed = record.claims.map(({ prefix }) => prefix)
      this.#deps.reselectRoutes([...claimed, ...record.extras, ...kept])
    }
    context.wake('liveness')
  }

  /**
   * True if the node has sent us a message so recently that any report of its failure must be outdated. Outdated
   * reports arrive when a network partition heals. Ignoring them for a while gives the node time to refute them.
   */
  #wasHeardRecently(node: NodeId): boolean {
    const { peers } = this.#deps
    const { config, now } = this.#context
    const untilMs = peers.lastMessageAt(node) + silenceFactorMin * config.timing.watchMs
    if (!peers.isResponsive(node) || untilMs <= now) return false
    this.#recentlyHeardSuspects.add(node)
    this.#suspectTimer.dueIn(untilMs - now)
    return true
  }

  #mayHaveRecovered({ origin, version, addresses }: NodeRecord): boolean {
    const canDial = addresses.length > 0 && this.sites.canDial(origin)
    return canDial && this.#staleReports.has(origin, version.incarnation)
  }

  /**
   * If other nodes have reported this node as down, schedules a refutation to show that it is alive. The refutation is
   * sent promptly if there are several reports, and with backoff if there is only one.
   */
  #scheduleRefutation(): void {
    const { config, now } = this.#context
    const reportCount = this.#failureReports.reportsAbout(config.self).length
    if (reportCount === 0) return
    // If two or more nodes report us as down, the cluster stops routing to us, so answer with the minimum delay. A
    // single report affects no route, so the answer can back off.
    const spacingMs = backoffMs(refuteBackoff, reportCount > 1 ? 1 : this.#recentRefutations)
    this.#refuteTimer.dueIn(Math.max(0, this.#refutedAt + spacingMs - now))
  }

  #reportCutOff(): void {
    const { records, peers } = this.#deps
    const hosts = this.#outages.size
    const isCutOff =
      peers.size === 0 &&
      hosts > 1 &&
      hosts >= records.size - 1 &&
      [...this.#outages.values()].every(({ state }) => state === 'host-down')
    this.#context.reportProblems('cut-off', isCutOff && { code: 'cut-off', hosts })
  }

  #reportStateChange(record: NodeRecord, is: Liveness, was: Liveness): void {
    const { origin: node } = record
    const { records } = this.#deps
    const key = `missed/${node}`
    if (is !== 'alive' && is !== 'suspect') {
      const by = this.reportersOf(node)
      const successor = is === 'displaced' ? records.findAddressTakeover(record) : undefined
      const name = successor ? record.name : records.nameOf(node)
      return this.#context.reportProblems(key, {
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
    this.#context.reportProblems(key)
    if (isAgentOrHostDown(was))
      this.#context.note({ code: 'node-back', node, name: records.nameOf(node) })
  }
}
