/**
 * Detects failures of this node's neighbours on the ring of node ids.
 *
 * This node watches the nearest live nodes on each side, and all failed nodes in between. When one stops responding,
 * we dial it. The result shows whether its agent is down, its host is down, or another node has its address.
 *
 * We report a failure after two matching observations, such as lost heartbeats followed by a dial that times out. We
 * withdraw the report when the node returns or refutes it.
 *
 * After a start or a suspension, we report nothing until we have heard from some peer. This keeps a disconnected node
 * from blaming everyone else.
 */

import type { NatSites } from '../records/nat-sites.ts'
import {
  type FailureReport,
  type NodeFailureState,
  type NodeId,
  recordLimits,
} from '../records/record.ts'
import { ringNeighbours } from '../records/ring.ts'
import { type Backoff, backoffMs, dialBackoff } from '../step/backoff.ts'
import type { Millis, Rng } from '../step/rng.ts'
import { TokenBucket } from '../step/token-bucket.ts'

export type PeerProbeResult =
  | { readonly type: 'connected' }
  /** The host refused the connection, so no agent is listening. */
  | { readonly type: 'refused' }
  /** The host accepts the connection, but no agent answers. */
  | { readonly type: 'hung' }
  /** Neither the agent nor the host answers. */
  | { readonly type: 'silent' }
  /** A different node answers at the probed node's address. */
  | { readonly type: 'displaced' }
  /** The probe is inconclusive: it could not be sent, or this process was suspended while it ran. */
  | { readonly type: 'unknown' }

export interface RingFailureDetectorDeps {
  readonly self: NodeId
  readonly sites: Pick<NatSites, 'rings' | 'isBehindNat' | 'canDial' | 'canConnect'>
  /** True if the node is connected and has not missed a heartbeat. */
  isResponsive(node: NodeId): boolean
  /** True if the node was connected, but has since missed a heartbeat or disconnected. */
  hasLostContact(node: NodeId): boolean
  /** True if the node's record has an address to dial. */
  isDialable(node: NodeId): boolean
  hasNextHop(node: NodeId): boolean
  /** True if the node is connected, but missed a heartbeat. */
  hasMissedHeartbeat(node: NodeId): boolean
  /** Returns the node's current incarnation number, or undefined if it has no live record. */
  incarnationOf(node: NodeId): number | undefined
  /**
   * Returns the nodes whose eviction is pending. This node probes them in addition to the neighbours that it normally
   * monitors.
   */
  nodesPendingEviction(): Iterable<NodeId>
  /** Counts the other nodes that report `node` as down. Only reports about its current incarnation count. */
  countOtherReporters(node: NodeId): number
  incarnation(): number
  /** Called once for a node that other nodes can reach but this node cannot. */
  onUnreachableFromHere(node: NodeId): void
}

interface ProbeTarget {
  /** When the monitored node was first found to be unresponsive. */
  readonly unresponsiveSince: Millis
  dueAt: Millis
  isProbing: boolean
  failures: number
  /**
   * The kind of failure that the latest probe found. `matchingProbes` counts the consecutive probes with that result.
   */
  failureKind: NodeFailureState | undefined
  matchingProbes: number
  /** True if the node's heartbeats stopped while it was connected. Missing heartbeats count as one failed probe. */
  readonly wasSilent: boolean
  readonly canDial: boolean
}

interface ReportBackoff {
  readonly until: Millis
  readonly count: number
}

/** How many probes must show the same failure before it is reported. */
const matchingProbesMin = 2
/** How long to wait for a monitored node to connect. After that, this node dials it to check whether it is alive. */
const connectGraceMs = 5_000
/**
 * The delay before probing the neighbour of a failed node. The delay is short, because both nodes may have failed
 * together. `earlyProbeRate` keeps an attacker from triggering a burst of such probes.
 */
const earlyProbeDelayMs = 500
const earlyProbeRate = { burst: 8, perMinute: 12 }
/**
 * After a probe finds an agent down, wait this long before confirming with a second probe. This gives a restarting
 * agent time to come back. The wait does not delay any route change.
 */
const agentRestartGraceMs = 1_000
/**
 * How long a node behind NAT gets to connect before it is suspected. We cannot dial it, so this is long enough for it
 * to redial us once.
 */
const natGraceMs = dialBackoff.maxMs + 2_000
const confirmHostDownDelayMs = 100
const concurrentProbesMax = 16
/** How long a recovered node has to refute our failure report. After that, we withdraw the report ourselves. */
const refutationTimeoutMs = 10_000
/**
 * How long we keep reporting a node as down after we have applied its eviction. Other nodes may need our report before
 * they can apply the eviction too.
 */
const reportAfterEvictionMs = 120_000
/**
 * How long to wait before reporting a node as down again, if it refuted our last report. We back off because the
 * refutation shows that other nodes can still reach the node.
 */
const reportBackoff: Backoff = { minMs: 5_000, maxMs: 600_000 }
/**
 * Once this many other nodes report a node as down, our own report is redundant. We then withdraw it, unless we still
 * monitor the node.
 */
const sufficientReports = 3
/**
 * If two reports of a hung agent prove false within about `windowMs`, further reports wait for `hungTimeoutMs`. An
 * agent that looks hung may only be overloaded, and reporting it adds to the load.
 */
const reportDamping = { windowMs: 10_000, hungTimeoutMs: 60_000 }

export class RingFailureDetector {
  readonly #deps: RingFailureDetectorDeps
  readonly #rng: Rng
  readonly #targets = new Map<NodeId, ProbeTarget>()
  readonly #ownFailureReports = new Map<NodeId, FailureReport>()
  readonly #reportBackoffs = new Map<NodeId, ReportBackoff>()
  /** When to withdraw our failure report about each node that has since recovered, left or been evicted. */
  readonly #withdrawReportAt = new Map<NodeId, Millis>()
  #monitoredNodes: ReadonlySet<NodeId> = new Set()
  #heartbeatNeighbours: ReadonlySet<NodeId> = new Set()
  readonly #earlyProbes = new TokenBucket(earlyProbeRate)
  /**
   * True if nothing has been received since the process started or was last suspended. While it is true, a peer's
   * silence may be this node's own fault.
   */
  #hasReceivedNothing = true
  #overloadedUntil: Millis = 0
  #reportChange: 'reported' | 'retracted' | undefined
  #hasMonitoredSetChanged = false

  constructor(deps: RingFailureDetectorDeps, rng: Rng) {
    this.#deps = deps
    this.#rng = rng
  }

  get ownFailureReports(): FailureReport[] {
    return [...this.#ownFailureReports.values()].sort((a, b) => (a.node < b.node ? -1 : 1))
  }

  /**
   * The nodes that this node monitors: its nearest live neighbours on the ring of node ids, and any failed nodes
   * between it and those neighbours.
   */
  get monitoredNodes(): ReadonlySet<NodeId> {
    return this.#monitoredNodes
  }

  /**
   * The nodes that we monitor with frequent heartbeats. They are found by walking the ring of node ids in both
   * directions, up to and including the first live node. Every node is therefore monitored by two others.
   */
  get heartbeatNeighbours(): ReadonlySet<NodeId> {
    return this.#heartbeatNeighbours
  }

  /** True if the watched nodes changed since the last call. */
  takeMonitoredSetChanged(): boolean {
    const changed = this.#hasMonitoredSetChanged
    this.#hasMonitoredSetChanged = false
    return changed
  }

  /**
   * Returns how our failure reports have changed since the last call. `retracted` means that reports were only
   * withdrawn, which is not urgent.
   */
  takeReportChange(): 'reported' | 'retracted' | undefined {
    const news = this.#reportChange
    this.#reportChange = undefined
    return news
  }

  restoreFailureReports(observed: readonly FailureReport[]): void {
    for (const each of observed) this.#ownFailureReports.set(each.node, each)
  }

  recordMessageReceived(): void {
    this.#hasReceivedNothing = false
  }

  /**
   * Called when any node has refuted reports that it is down. Such false reports are a sign that the cluster is
   * overloaded.
   */
  recordRefutation(now: Millis): void {
    const until = Math.max(now, this.#overloadedUntil) + reportDamping.windowMs
    this.#overloadedUntil = Math.min(until, now + reportDamping.hungTimeoutMs)
  }

  /**
   * Called when this process has been starved of CPU. Gives nodes that have never connected a new grace period,
   * because their connection attempts are probably still in progress.
   */
  handleCpuStarvation(now: Millis): void {
    this.discardFailureEvidence(now)
    for (const [node, target] of this.#targets)
      if (!this.#deps.hasLostContact(node))
        target.dueAt = Math.max(target.dueAt, now + connectGraceMs)
  }

  /**
   * Forgets all signs that other nodes have failed. Called after this process was suspended or starved of CPU, which
   * makes healthy nodes seem silent.
   */
  discardFailureEvidence(now: Millis): void {
    this.#hasReceivedNothing = true
    for (const [node, target] of this.#targets) {
      if (!this.#deps.sites.canDial(node)) target.dueAt = now + natGraceMs
      target.matchingProbes = 0
      target.failureKind = undefined
    }
  }

  /**
   * Discards all probe results and schedules new probes. Called when this node raises its incarnation number, because
   * a new incarnation invalidates the node's earlier failure reports.
   */
  probeAgain(now: Millis): void {
    for (const [node, target] of this.#targets) {
      target.matchingProbes = 0
      target.failureKind = undefined
      target.dueAt = now + this.#natGraceMsFor(node)
    }
  }

  hasDetectedFailure(node: NodeId): boolean {
    return (
      this.#ownFailureReports.has(node) ||
      (this.#targets.get(node)?.matchingProbes ?? 0) >= matchingProbesMin
    )
  }

  /**
   * Re-evaluates which nodes to monitor. Call it whenever the membership, the connections or other nodes' failure
   * reports change.
   */
  updateMonitoredNodes(now: Millis): void {
    for (const node of this.#reportBackoffs.keys()) {
      const isGone = this.#deps.incarnationOf(node) === undefined
      if (isGone || this.#deps.isResponsive(node)) this.#reportBackoffs.delete(node)
    }
    for (const { node, incarnation } of this.#ownFailureReports.values())
      this.#withdrawReportIfObsolete(node, incarnation, now)
    const { sites } = this.#deps
    const isAlive = (node: NodeId) => this.#seemsAlive(node)
    const monitoredNodes = this.#neighboursToMonitor(isAlive)
    const heartbeatNeighbours = this.#neighboursToMonitor(isAlive, 1)
    this.#hasMonitoredSetChanged ||=
      !areSetsEqual(monitoredNodes, this.#monitoredNodes) ||
      !areSetsEqual(heartbeatNeighbours, this.#heartbeatNeighbours)
    this.#monitoredNodes = monitoredNodes
    this.#heartbeatNeighbours = heartbeatNeighbours
    const queried = new Set([
      ...monitoredNodes,
      ...[...this.#deps.nodesPendingEviction()].filter((node) => sites.canDial(node)),
    ])
    for (const [node, { canDial }] of this.#targets) {
      if (!queried.has(node) || canDial !== sites.canDial(node) || this.#deps.isResponsive(node))
        this.#targets.delete(node)
    }
    const fresh = [...queried].filter(
      (node) => !this.#targets.has(node) && !this.#deps.isResponsive(node),
    )
    if (fresh.length === 0) return
    const ring = this.#neighboursToMonitor(() => true)
    const isRingLost = [...ring].some((node) => this.#deps.hasLostContact(node))
    for (const node of fresh) {
      this.#targets.set(node, {
        unresponsiveSince: now,
        dueAt:
          now +
          (this.#natGraceMsFor(node) ||
            this.#firstProbeDelayMs(node, isRingLost && !ring.has(node), now)),
        isProbing: false,
        failures: 0,
        failureKind: undefined,
        matchingProbes: 0,
        canDial: sites.canDial(node),
        wasSilent: this.#deps.hasMissedHeartbeat(node),
      })
    }
  }

  /**
   * Returns the nodes to monitor for failure: this node's nearest live neighbours on the ring of node ids. If this
   * node is not behind NAT, neighbours behind NAT are still monitored, but do not count towards the number of
   * neighbours.
   */
  #neighboursToMonitor(isAlive: (node: NodeId) => boolean, reach?: number): Set<NodeId> {
    const { self, sites } = this.#deps
    const counts = (node: NodeId) =>
      (sites.isBehindNat(self) || !sites.isBehindNat(node)) && isAlive(node)
    return new Set(sites.rings.flatMap((ring) => [...ringNeighbours(self, ring, counts, reach)]))
  }

  #natGraceMsFor(node: NodeId): Millis {
    return this.#deps.sites.canDial(node) ? 0 : natGraceMs
  }

  #firstProbeDelayMs(node: NodeId, isBehindGap: boolean, now: Millis): Millis {
    if (this.#deps.hasLostContact(node)) return 0
    if (this.#deps.countOtherReporters(node) > 0) return 1_000 * this.#rng()
    const base =
      isBehindGap && this.#earlyProbes.tryTake(1, now) ? earlyProbeDelayMs : connectGraceMs
    return base * (1 + this.#rng())
  }

  /**
   * Returns the nodes that are due for a liveness probe. The caller must dial each one and pass the result to
   * `handleProbeResult`.
   */
  takeNodesToProbe(now: Millis): NodeId[] {
    let free = concurrentProbesMax
    for (const { isProbing } of this.#targets.values()) if (isProbing) free -= 1
    const due: NodeId[] = []
    for (const [node, target] of this.#targets) {
      if (free <= due.length) break
      if (target.isProbing || target.dueAt > now) continue
      target.isProbing = true
      if (target.canDial) due.push(node)
      // We have no way to probe this node. Assume the milder failure: its host is up, but its agent has hung.
      else this.handleProbeResult(node, { type: 'hung' }, now)
    }
    return due
  }

  handleProbeResult(node: NodeId, answer: PeerProbeResult, now: Millis): void {
    const target = this.#targets.get(node)
    if (!target?.isProbing) return
    target.isProbing = false
    target.failures += 1
    target.dueAt = now + backoffMs(dialBackoff, target.failures, this.#rng)
    if (target.canDial && answer.type !== 'silent' && answer.type !== 'unknown')
      this.#hasReceivedNothing = false
    // Probing a node that advertises no address yields `unknown`. Treat the node as `silent` if we have also lost
    // contact with it or have no next hop for it, because a healthy node would have connected to us.
    const { isDialable, hasLostContact, hasNextHop } = this.#deps
    const isNowhere = answer.type === 'unknown' && !isDialable(node)
    const type = isNowhere && (hasLostContact(node) || !hasNextHop(node)) ? 'silent' : answer.type
    if (type === 'connected' || type === 'unknown' || this.#hasReceivedNothing) return
    if (type === 'hung' && this.#isExcusedByOverload(target, now)) {
      target.dueAt = now + dialBackoff.maxMs
      return
    }
    const failureKind = failureStateByProbeResult[type]
    if (target.failureKind !== failureKind) target.matchingProbes = 0
    const isFirst = target.failureKind === undefined
    target.failureKind = failureKind
    target.matchingProbes +=
      isFirst && target.wasSilent && failureKind === 'host-down' ? matchingProbesMin : 1
    if (target.matchingProbes < matchingProbesMin) {
      target.dueAt =
        now + (failureKind === 'host-down' ? confirmHostDownDelayMs : agentRestartGraceMs)
    } else this.#reportFailure(node, failureKind, now)
  }

  #isExcusedByOverload(
    { canDial, failureKind, unresponsiveSince }: ProbeTarget,
    now: Millis,
  ): boolean {
    const isOverloaded = this.#overloadedUntil > now + reportDamping.windowMs
    return (
      isOverloaded &&
      canDial &&
      failureKind !== 'host-down' &&
      now < unresponsiveSince + reportDamping.hungTimeoutMs
    )
  }

  nextDeadline(): Millis {
    let next = Number.POSITIVE_INFINITY
    let probing = 0
    for (const target of this.#targets.values()) {
      if (target.isProbing) probing += 1
      else next = Math.min(next, target.dueAt)
    }
    if (probing >= concurrentProbesMax) next = Number.POSITIVE_INFINITY
    return Math.min(next, ...this.#withdrawReportAt.values())
  }

  #seemsAlive(node: NodeId): boolean {
    if (this.#deps.isResponsive(node)) return true
    // Treat a node that has missed a heartbeat as failed, so that probing of the next nodes on the ring starts at
    // once. Otherwise, if a whole rack failed, its nodes would be detected slowly, one after another.
    if (this.#deps.hasMissedHeartbeat(node)) return false
    // Keep treating it as failed after its connection closes. Otherwise the probes beyond it would start over.
    const target = this.#targets.get(node)
    return (
      !target?.wasSilent &&
      target?.failureKind === undefined &&
      !this.#ownFailureReports.has(node) &&
      this.#deps.countOtherReporters(node) < matchingProbesMin
    )
  }

  #reportFailure(node: NodeId, state: NodeFailureState, now: Millis): void {
    const incarnation = this.#deps.incarnationOf(node)
    const before = this.#ownFailureReports.get(node)
    if (incarnation === undefined) return
    const observer = this.#deps.incarnation()
    const isSame = before?.state === state && before.incarnation === incarnation
    if (isSame && before.observer === observer) return
    // Leave the reporting to others if we do not monitor the node and enough nodes already report it as down.
    if (
      !before &&
      !this.#monitoredNodes.has(node) &&
      this.#deps.countOtherReporters(node) >= sufficientReports
    )
      return
    if (!before && this.#ownFailureReports.size >= recordLimits.observed) return
    const backoff = this.#reportBackoffs.get(node)
    if (backoff && backoff.until > now && this.#deps.countOtherReporters(node) === 0) return
    this.#ownFailureReports.set(node, { node, incarnation, observer, state })
    this.#reportChange = 'reported'
  }

  /** Withdraws our failure report if the node has recovered, has been removed, or is now monitored by other nodes. */
  #withdrawReportIfObsolete(node: NodeId, incarnation: number, now: Millis): void {
    const { isResponsive, incarnationOf, countOtherReporters } = this.#deps
    const current = incarnationOf(node)
    const isRefuted = current !== undefined && current > incarnation
    const isHandedOver =
      !this.#monitoredNodes.has(node) &&
      (countOtherReporters(node) >= sufficientReports || !this.#deps.sites.canConnect(node))
    if (current === undefined) {
      if (this.#isTooSoonToWithdraw(node, now, reportAfterEvictionMs)) return
    } else if (isResponsive(node)) {
      if (!isRefuted && this.#isTooSoonToWithdraw(node, now, refutationTimeoutMs)) return
    } else if (isRefuted) this.#backOffReporting(node, now)
    else if (!isHandedOver) {
      this.#withdrawReportAt.delete(node)
      return
    }
    this.#ownFailureReports.delete(node)
    this.#withdrawReportAt.delete(node)
    this.#reportChange ??= 'retracted'
  }

  /**
   * True if it is too soon to withdraw our failure report about a recovered or evicted node. The wait lasts `delayMs`
   * from the first call.
   *
   * While the node was cut off, it may have wrongly reported its neighbours as failed. The cluster ignores the node's
   * reports only as long as the node itself counts as down.
   */
  #isTooSoonToWithdraw(node: NodeId, now: Millis, delayMs: Millis): boolean {
    const at = this.#withdrawReportAt.get(node) ?? now + delayMs
    this.#withdrawReportAt.set(node, at)
    return at > now
  }

  /**
   * Called when a node has refuted our failure report, but we still have no connection to it. Redials the node
   * immediately, but backs off before reporting it as failed again.
   */
  #backOffReporting(node: NodeId, now: Millis): void {
    const count = (this.#reportBackoffs.get(node)?.count ?? 0) + 1
    this.#reportBackoffs.set(node, { until: now + backoffMs(reportBackoff, count), count })
    // A node that has refuted two of our failure reports is evidently alive, but unreachable from this host. A single
    // refutation proves nothing, because the node may just have recovered.
    if (count === 2) this.#deps.onUnreachableFromHere(node)
    const target = this.#targets.get(node)
    if (!target) return
    target.failureKind = undefined
    target.matchingProbes = 0
    target.failures = 0
    target.dueAt = now + this.#natGraceMsFor(node)
  }
}

const areSetsEqual = (a: ReadonlySet<NodeId>, b: ReadonlySet<NodeId>): boolean =>
  a.size === b.size && [...a].every((node) => b.has(node))

const failureStateByProbeResult = {
  refused: 'agent-down',
  hung: 'agent-down',
  silent: 'host-down',
  displaced: 'displaced',
} as const satisfies Record<string, NodeFailureState>
