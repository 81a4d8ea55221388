/**
 * Detects failures of this node's neighbours on the ring of node ids.
 *
 * This node watches the nearest live nodes on each side, and all failed nodes in between. It dials a watched node that
 * is not responsive, and the result shows whether the agent is down, the host is down, or another node has the address.
 * Two matching results produce a failure report; a connection that fell silent counts as one result for a dead host. A
 * report is withdrawn when the node returns or refutes it. After a start or a suspension, nothing is reported until
 * this node has received something, so it does not blame others for its own outage.
 */

import {
  type FailureReport,
  type NodeFailureState,
  type NodeId,
  recordLimits,
} from '../records/record.ts'
import { ringNeighbours } from '../records/ring.ts'
import type { NatSites } from '../records/sites.ts'
import { type Backoff, backoffMs, dialBackoff } from '../step/backoff.ts'
import { TokenBucket } from '../step/bucket.ts'
import type { Millis, Rng } from '../step/rng.ts'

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
  readonly sites: Pick<NatSites, 'rings' | 'isHidden' | 'canDial' | 'canConnect'>
  /** True if the node is connected and has not missed a heartbeat. */
  isResponsive(node: NodeId): boolean
  /** True if the node was connected, but has since missed a heartbeat or disconnected. */
  isLost(node: NodeId): boolean
  /** True if the node's record has an address to dial. */
  isDialable(node: NodeId): boolean
  hasNextHop(node: NodeId): boolean
  /** True if the node is connected, but missed a heartbeat. */
  isOverdue(node: NodeId): boolean
  /** Returns the node's current incarnation number, or undefined if it has no live record. */
  incarnationOf(node: NodeId): number | undefined
  /**
   * Returns the nodes whose eviction is pending. This node probes them in addition to the neighbours that it normally
   * monitors.
   */
  ending(): Iterable<NodeId>
  /** Counts the other nodes that report `node` as down. Only reports about its current incarnation count. */
  missedBy(node: NodeId): number
  incarnation(): number
  /** Called once for a node that other nodes can reach but this node cannot. */
  unreachable(node: NodeId): void
}

interface Target {
  /** When the monitored node was first found to be unresponsive. */
  readonly since: Millis
  dueAt: Millis
  probing: boolean
  failures: number
  /** The kind of failure that the latest probe found. `evidence` counts the consecutive probes with that result. */
  failing: NodeFailureState | undefined
  evidence: number
  /**
   * True if the node was connected and then fell silent. The silence counts as one of the failed probes needed to
   * report `host-down`.
   */
  readonly wasSilent: boolean
  readonly canDial: boolean
}

interface ReportBackoff {
  readonly until: Millis
  readonly count: number
}

/** How many probes must show the same failure before it is reported. */
const evidenceMin = 2
/** How long to wait for a monitored node to connect. After that, this node dials it to check whether it is alive. */
const graceMs = 5_000
/**
 * How long to wait before probing a node whose neighbour on the ring of node ids has just failed. This is shorter than
 * the usual `graceMs`, because the two nodes may have failed together. `earlyProbeRate` limits these probes, so that
 * fake nodes cannot trigger a burst of dials.
 */
const gapGraceMs = 500
const earlyProbeRate = { burst: 8, perMinute: 12 }
/**
 * After a probe finds an agent down, wait this long before confirming with a second probe. This gives a restarting
 * agent time to come back. The wait does not delay any route change.
 */
const restartMs = 1_000
/**
 * How long a node behind NAT gets to connect before it is suspected. We cannot dial it, so this is long enough for it
 * to redial us once.
 */
const natGraceMs = dialBackoff.maxMs + 2_000
const silentAgainMs = 100
const probesMax = 16
/** How long a recovered node has to refute our failure report. After that, we withdraw the report ourselves. */
const refutationMs = 10_000
/**
 * How long we keep reporting a node as down after we have applied its eviction. Other nodes may need our report before
 * they can apply the eviction too.
 */
const endedMs = 120_000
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
 * Slows down failure reports while the cluster is overloaded, because overload causes false reports, which add more
 * load. Overload is assumed if two reports prove false within about `eachMs`. An agent that accepts connections but
 * does not answer is then reported only after `hungTimeoutMs`.
 */
const reportDamping = { eachMs: 10_000, hungTimeoutMs: 60_000 }

export class RingFailureDetector {
  readonly #deps: RingFailureDetectorDeps
  readonly #rng: Rng
  readonly #targets = new Map<NodeId, Target>()
  readonly #observed = new Map<NodeId, FailureReport>()
  readonly #reportBackoffs = new Map<NodeId, ReportBackoff>()
  /** When to withdraw our failure report about each node that has since recovered, left or been evicted. */
  readonly #retractAt = new Map<NodeId, Millis>()
  #span: ReadonlySet<NodeId> = new Set()
  #nearest: ReadonlySet<NodeId> = new Set()
  readonly #earlyProbes = new TokenBucket(earlyProbeRate)
  /**
   * True if nothing has been received since the process started or was last suspended. While it is true, a peer's
   * silence may be this node's own fault.
   */
  #hasReceivedNothing = true
  #overloadedUntil: Millis = 0
  #news: 'reported' | 'retracted' | undefined
  #spanChanged = false

  constructor(deps: RingFailureDetectorDeps, rng: Rng) {
    this.#deps = deps
    this.#rng = rng
  }

  get observed(): FailureReport[] {
    return [...this.#observed.values()].sort((a, b) => (a.node < b.node ? -1 : 1))
  }

  /**
   * The nodes that this node monitors: its nearest live neighbours on the ring of node ids, and any failed nodes
   * between it and those neighbours.
   */
  get span(): ReadonlySet<NodeId> {
    return this.#span
  }

  /**
   * The nodes that we monitor with frequent heartbeats. They are found by walking the ring of node ids in both
   * directions, up to and including the first live node. Every node is therefore monitored by two others.
   */
  get nearest(): ReadonlySet<NodeId> {
    return this.#nearest
  }

  /** True if the watched nodes changed since the last call. */
  takeSpanChanged(): boolean {
    const changed = this.#spanChanged
    this.#spanChanged = false
    return changed
  }

  /**
   * Returns how our failure reports have changed since the last call. `retracted` means that reports were only
   * withdrawn, which is not urgent.
   */
  takeNews(): 'reported' | 'retracted' | undefined {
    const news = this.#news
    this.#news = undefined
    return news
  }

  restored(observed: readonly FailureReport[]): void {
    for (const each of observed) this.#observed.set(each.node, each)
  }

  received(): void {
    this.#hasReceivedNothing = false
  }

  /**
   * Called when any node has refuted reports that it is down. Such false reports are a sign that the cluster is
   * overloaded.
   */
  refuted(now: Millis): void {
    const until = Math.max(now, this.#overloadedUntil) + reportDamping.eachMs
    this.#overloadedUntil = Math.min(until, now + reportDamping.hungTimeoutMs)
  }

  /**
   * Called when this process has been starved of CPU. Gives nodes that have never connected a new grace period,
   * because their connection attempts are probably still in progress.
   */
  starved(now: Millis): void {
    this.paused(now)
    for (const [node, target] of this.#targets)
      if (!this.#deps.isLost(node)) target.dueAt = Math.max(target.dueAt, now + graceMs)
  }

  /**
   * Called after this process was suspended or starved of CPU. Discards the evidence that other nodes have failed,
   * because they may have seemed silent only because we were not running.
   */
  paused(now: Millis): void {
    this.#hasReceivedNothing = true
    for (const [node, target] of this.#targets) {
      if (!this.#deps.sites.canDial(node)) target.dueAt = now + natGraceMs
      target.evidence = 0
      target.failing = undefined
    }
  }

  /**
   * Discards the probe results so far and schedules new probes. Called after this node has raised its incarnation
   * number. That invalidates its reports of failed nodes, so each failure must be detected afresh.
   */
  probeAgain(now: Millis): void {
    for (const [node, target] of this.#targets) {
      target.evidence = 0
      target.failing = undefined
      target.dueAt = now + this.#waitMs(node)
    }
  }

  misses(node: NodeId): boolean {
    return this.#observed.has(node) || (this.#targets.get(node)?.evidence ?? 0) >= evidenceMin
  }

  /**
   * Re-evaluates which nodes to monitor. Call it whenever the membership, the connections or other nodes' failure
   * reports change.
   */
  review(now: Millis): void {
    for (const node of this.#reportBackoffs.keys()) {
      const isGone = this.#deps.incarnationOf(node) === undefined
      if (isGone || this.#deps.isResponsive(node)) this.#reportBackoffs.delete(node)
    }
    for (const { node, incarnation } of this.#observed.values())
      this.#reconsider(node, incarnation, now)
    const { sites } = this.#deps
    const stands = (node: NodeId) => this.#seemsAlive(node)
    const span = this.#spanOf(stands)
    const nearest = this.#spanOf(stands, 1)
    this.#spanChanged ||= !isSame(span, this.#span) || !isSame(nearest, this.#nearest)
    this.#span = span
    this.#nearest = nearest
    const queried = new Set([
      ...span,
      ...[...this.#deps.ending()].filter((node) => sites.canDial(node)),
    ])
    for (const [node, { canDial }] of this.#targets) {
      if (!queried.has(node) || canDial !== sites.canDial(node) || this.#deps.isResponsive(node))
        this.#targets.delete(node)
    }
    const fresh = [...queried].filter(
      (node) => !this.#targets.has(node) && !this.#deps.isResponsive(node),
    )
    if (fresh.length === 0) return
    const ring = this.#spanOf(() => true)
    const isRingLost = [...ring].some((node) => this.#deps.isLost(node))
    for (const node of fresh) {
      this.#targets.set(node, {
        since: now,
        dueAt:
          now + (this.#waitMs(node) || this.#delayMs(node, isRingLost && !ring.has(node), now)),
        probing: false,
        failures: 0,
        failing: undefined,
        evidence: 0,
        canDial: sites.canDial(node),
        wasSilent: this.#deps.isOverdue(node),
      })
    }
  }

  /**
   * Returns the nodes to monitor for failure: this node's neighbours on the ring of node ids. A public node (one not
   * behind NAT) monitors its nearest public neighbours, plus the nodes behind NAT that lie in between.
   */
  #spanOf(stands: (node: NodeId) => boolean, reach?: number): Set<NodeId> {
    const { self, sites } = this.#deps
    const counts = (node: NodeId) => (sites.isHidden(self) || !sites.isHidden(node)) && stands(node)
    return new Set(sites.rings.flatMap((ring) => [...ringNeighbours(self, ring, counts, reach)]))
  }

  #waitMs(node: NodeId): Millis {
    return this.#deps.sites.canDial(node) ? 0 : natGraceMs
  }

  #delayMs(node: NodeId, isBehindGap: boolean, now: Millis): Millis {
    if (this.#deps.isLost(node)) return 0
    if (this.#deps.missedBy(node) > 0) return 1_000 * this.#rng()
    const base = isBehindGap && this.#earlyProbes.use(1, now) ? gapGraceMs : graceMs
    return base * (1 + this.#rng())
  }

  /**
   * Returns the nodes that are due for a liveness probe. The caller must dial each one and pass the result to
   * `answered`.
   */
  take(now: Millis): NodeId[] {
    let free = probesMax
    for (const { probing } of this.#targets.values()) if (probing) free -= 1
    const due: NodeId[] = []
    for (const [node, target] of this.#targets) {
      if (free <= due.length) break
      if (target.probing || target.dueAt > now) continue
      target.probing = true
      if (target.canDial) due.push(node)
      // We cannot dial this node, so we cannot tell whether its host is up. Record the probe result `hung`, which
      // marks only the node's agent as down.
      else this.answered(node, { type: 'hung' }, now)
    }
    return due
  }

  answered(node: NodeId, answer: PeerProbeResult, now: Millis): void {
    const target = this.#targets.get(node)
    if (!target?.probing) return
    target.probing = false
    target.failures += 1
    target.dueAt = now + backoffMs(dialBackoff, target.failures, this.#rng)
    if (target.canDial && answer.type !== 'silent' && answer.type !== 'unknown')
      this.#hasReceivedNothing = false
    // A node that has lost its uplink has no address to dial, so the probe returns `unknown`. Treat that result as
    // `silent` (no answer), because a healthy node would have connected to us by itself.
    const { isDialable, isLost, hasNextHop } = this.#deps
    const isNowhere = answer.type === 'unknown' && !isDialable(node)
    const type = isNowhere && (isLost(node) || !hasNextHop(node)) ? 'silent' : answer.type
    if (type === 'connected' || type === 'unknown' || this.#hasReceivedNothing) return
    if (type === 'hung' && this.#isSpared(target, now)) {
      target.dueAt = now + dialBackoff.maxMs
      return
    }
    const failing = failingBy[type]
    if (target.failing !== failing) target.evidence = 0
    const isFirst = target.failing === undefined
    target.failing = failing
    target.evidence += isFirst && target.wasSilent && failing === 'host-down' ? evidenceMin : 1
    if (target.evidence < evidenceMin) {
      target.dueAt = now + (failing === 'host-down' ? silentAgainMs : restartMs)
    } else this.#observe(node, failing, now)
  }

  #isSpared({ canDial, failing, since }: Target, now: Millis): boolean {
    const isUnrest = this.#overloadedUntil > now + reportDamping.eachMs
    return (
      isUnrest && canDial && failing !== 'host-down' && now < since + reportDamping.hungTimeoutMs
    )
  }

  nextDeadline(): Millis {
    let next = Number.POSITIVE_INFINITY
    let probing = 0
    for (const target of this.#targets.values()) {
      if (target.probing) probing += 1
      else next = Math.min(next, target.dueAt)
    }
    if (probing >= probesMax) next = Number.POSITIVE_INFINITY
    return Math.min(next, ...this.#retractAt.values())
  }

  #seemsAlive(node: NodeId): boolean {
    if (this.#deps.isResponsive(node)) return true
    // Treat a node that has missed a heartbeat as failed, so that probing of the next nodes on the ring starts at
    // once. Otherwise, if a whole rack failed, its nodes would be detected slowly, one after another.
    if (this.#deps.isOverdue(node)) return false
    const failing = this.#targets.get(node)?.failing
    return (
      failing === undefined && !this.#observed.has(node) && this.#deps.missedBy(node) < evidenceMin
    )
  }

  #observe(node: NodeId, state: NodeFailureState, now: Millis): void {
    const incarnation = this.#deps.incarnationOf(node)
    const before = this.#observed.get(node)
    if (incarnation === undefined) return
    const observer = this.#deps.incarnation()
    const isSame = before?.state === state && before.incarnation === incarnation
    if (isSame && before.observer === observer) return
    // Leave the reporting to others if we do not monitor the node and enough nodes already report it as down.
    if (!before && !this.#span.has(node) && this.#deps.missedBy(node) >= sufficientReports) return
    if (!before && this.#observed.size >= recordLimits.observed) return
    const detour = this.#reportBackoffs.get(node)
    if (detour && detour.until > now && this.#deps.missedBy(node) === 0) return
    this.#observed.set(node, { node, incarnation, observer, state })
    this.#news = 'reported'
  }

  /** Withdraws our failure report if the node has recovered, has been removed, or is now monitored by other nodes. */
  #reconsider(node: NodeId, incarnation: number, now: Millis): void {
    const { isResponsive, incarnationOf, missedBy } = this.#deps
    const current = incarnationOf(node)
    const isRefuted = current !== undefined && current > incarnation
    const isHandedOver =
      !this.#span.has(node) &&
      (missedBy(node) >= sufficientReports || !this.#deps.sites.canConnect(node))
    if (current === undefined) {
      if (this.#isTooSoon(node, now, endedMs)) return
    } else if (isResponsive(node)) {
      if (!isRefuted && this.#isTooSoon(node, now, refutationMs)) return
    } else if (isRefuted) this.#backOffReporting(node, now)
    else if (!isHandedOver) {
      this.#retractAt.delete(node)
      return
    }
    this.#observed.delete(node)
    this.#retractAt.delete(node)
    this.#news ??= 'retracted'
  }

  /**
   * True if it is too soon to withdraw our failure report about `node`. The wait lasts `delayMs` from the first call.
   *
   * While `node` was cut off, it may have wrongly reported others as down. Waiting helps to suppress those false
   * reports, because the cluster ignores them as long as `node` is itself reported as down.
   */
  #isTooSoon(node: NodeId, now: Millis, delayMs: Millis): boolean {
    const at = this.#retractAt.get(node) ?? now + delayMs
    this.#retractAt.set(node, at)
    return at > now
  }

  /**
   * Called when a node has refuted our failure report, but we still have no connection to it. Redials the node
   * immediately, but backs off before reporting it as failed again.
   */
  #backOffReporting(node: NodeId, now: Millis): void {
    const count = (this.#reportBackoffs.get(node)?.count ?? 0) + 1
    this.#reportBackoffs.set(node, { until: now + backoffMs(reportBackoff, count), count })
    // Flag the node as unreachable from this host once it has refuted two of our failure reports: other nodes can
    // evidently reach it. One refutation is not enough, because that is normal for a node that has just recovered.
    if (count === 2) this.#deps.unreachable(node)
    const target = this.#targets.get(node)
    if (!target) return
    target.failing = undefined
    target.evidence = 0
    target.failures = 0
    target.dueAt = now + this.#waitMs(node)
  }
}

const isSame = (a: ReadonlySet<NodeId>, b: ReadonlySet<NodeId>): boolean =>
  a.size === b.size && [...a].every((node) => b.has(node))

const failingBy = {
  refused: 'agent-down',
  hung: 'agent-down',
  silent: 'host-down',
  displaced: 'displaced',
} as const satisfies Record<string, NodeFailureState>
