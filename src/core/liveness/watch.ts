/** Watches the neighbours on the ring: dials silent ones and reports what it finds. */

import { type Failing, type NodeId, type Observed, recordLimits } from '../records/record.ts'
import { spanOf } from '../records/ring.ts'
import type { Sites } from '../records/sites.ts'
import { type Backoff, backoffMs, dialBackoff } from '../step/backoff.ts'
import { Bucket } from '../step/bucket.ts'
import type { Millis, Rng } from '../step/rng.ts'

export type ProbeAnswer =
  | { readonly type: 'connected' }
  /** The host answers that nobody listens on the port. */
  | { readonly type: 'refused' }
  /** The host accepts the connection, but no agent answers. */
  | { readonly type: 'hung' }
  /** Neither the agent nor the host answers. */
  | { readonly type: 'silent' }
  /** Another node answers at the address. */
  | { readonly type: 'displaced' }
  /** The attempt proves nothing: it could not be made, or this process was suspended meanwhile. */
  | { readonly type: 'unknown' }

export interface WatchWorld {
  readonly self: NodeId
  readonly sites: Pick<Sites, 'rings' | 'isHidden' | 'canDial' | 'canConnect'>
  /** True if the node is connected and not overdue. */
  isResponsive(node: NodeId): boolean
  /** True if the node was connected, and is now overdue or disconnected. */
  isLost(node: NodeId): boolean
  /** True if the node's record has an address to dial. */
  isDialable(node: NodeId): boolean
  hasNextHop(node: NodeId): boolean
  /** True if the node is connected, but missed a heartbeat. */
  isOverdue(node: NodeId): boolean
  /** Undefined if the node has no live record. */
  incarnationOf(node: NodeId): number | undefined
  /** More nodes to dial, because others report them gone. */
  ending(): Iterable<NodeId>
  /** The number of other nodes that miss its present incarnation. */
  missedBy(node: NodeId): number
  incarnation(): number
  /** Called once for a node that others reach and this one does not. */
  unreachable(node: NodeId): void
}

interface Target {
  /** When this node began to miss it. */
  readonly since: Millis
  dueAt: Millis
  probing: boolean
  failures: number
  /** The result of the last attempts, and how many in a row gave it. */
  failing: Failing | undefined
  evidence: number
  /** The connection fell silent. That already counts as half of the evidence for a silent host. */
  readonly wasSilent: boolean
  readonly canDial: boolean
}

interface Detour {
  readonly until: Millis
  readonly count: number
}

/** How many attempts must agree. */
const evidenceMin = 2
/** Time for a node to connect before it is dialled from here. */
const graceMs = 5_000
/**
 * If neighbours are lost, the next node on the ring may be gone too, and is dialled after this shorter time. The number
 * of such early attempts is limited and grows slowly, so that a thousand made-up nodes cannot make this one dial them
 * all at once.
 */
const gapGraceMs = 500
const haste = { burst: 8, perMinute: 12 }
/** A restarting agent is back within this time. Waiting costs nothing, because its routes stay. */
const restartMs = 1_000
/** A node that cannot be dialled gets the time for one more dial of its own. */
const hiddenMs = dialBackoff.maxMs + 2_000
const silentAgainMs = 100
const probesMax = 16
/** A returned node refutes reports at once. If it does not within this time, the report is withdrawn. */
const refutationMs = 10_000
/** Other nodes may not have ended the missing node yet, and need the report to do so. */
const endedMs = 120_000
/** A node that refuted a report is reachable for others. This node waits before it reports the same again. */
const detourBackoff: Backoff = { minMs: 5_000, maxMs: 600_000 }
/** How many other nodes must report it before a node that no longer watches it withdraws its own report. */
const successors = 3
/**
 * Every node must process a report and its refutation, which makes further agents slow. So each refutation counts for
 * `eachMs`, and while more than one does, an agent that merely hangs is reported only after `patienceMs`.
 */
const unrest = { eachMs: 10_000, patienceMs: 60_000 }

export class Watch {
  readonly #world: WatchWorld
  readonly #rng: Rng
  readonly #targets = new Map<NodeId, Target>()
  readonly #observed = new Map<NodeId, Observed>()
  readonly #detours = new Map<NodeId, Detour>()
  /** When to withdraw reports about nodes that have returned or were ended. */
  readonly #retractAt = new Map<NodeId, Millis>()
  #span: ReadonlySet<NodeId> = new Set()
  #nearest: ReadonlySet<NodeId> = new Set()
  readonly #haste = new Bucket(haste)
  /** Nothing has been received since the process started or was suspended. Silence may then be this node's own fault. */
  #isDeaf = true
  #unrestUntil: Millis = 0
  #news: 'reported' | 'retracted' | undefined
  #spanChanged = false

  constructor(world: WatchWorld, rng: Rng) {
    this.#world = world
    this.#rng = rng
  }

  get observed(): Observed[] {
    return [...this.#observed.values()].sort((a, b) => (a.node < b.node ? -1 : 1))
  }

  /** The watched nodes: the nearest living ones on the ring and all missing ones between them. */
  get span(): ReadonlySet<NodeId> {
    return this.#span
  }

  /**
   * The first living node on each side, and the missing ones before it. They are asked for heartbeats. Each node is
   * thus asked by two others, which is enough. The other watched nodes are asked only once somebody is missing.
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
   * Returns whether a report must be published since the last call. `retracted`: one is only withdrawn, which is not
   * urgent.
   */
  takeNews(): 'reported' | 'retracted' | undefined {
    const news = this.#news
    this.#news = undefined
    return news
  }

  restored(observed: readonly Observed[]): void {
    for (const each of observed) this.#observed.set(each.node, each)
  }

  received(): void {
    this.#isDeaf = false
  }

  /** Called when any node has refuted reports about itself. */
  refuted(now: Millis): void {
    const until = Math.max(now, this.#unrestUntil) + unrest.eachMs
    this.#unrestUntil = Math.min(until, now + unrest.patienceMs)
  }

  /** A node that was never connected is probably still dialling, or being dialled. It gets its time again. */
  starved(now: Millis): void {
    this.paused(now)
    for (const [node, target] of this.#targets)
      if (!this.#world.isLost(node)) target.dueAt = Math.max(target.dueAt, now + graceMs)
  }

  /** Called after this process was suspended or starved. The silence that it noticed was its own. */
  paused(now: Millis): void {
    this.#isDeaf = true
    for (const [node, target] of this.#targets) {
      if (!this.#world.sites.canDial(node)) target.dueAt = now + hiddenMs
      target.evidence = 0
      target.failing = undefined
    }
  }

  /** Called after this node refuted reports about itself. Its own reports count again only after a new check. */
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

  /** Must be called when members, connections or other nodes' reports changed. */
  review(now: Millis): void {
    for (const node of this.#detours.keys()) {
      const isGone = this.#world.incarnationOf(node) === undefined
      if (isGone || this.#world.isResponsive(node)) this.#detours.delete(node)
    }
    for (const { node, incarnation } of this.#observed.values())
      this.#reconsider(node, incarnation, now)
    const { sites } = this.#world
    const stands = (node: NodeId) => this.#stands(node)
    const span = this.#spanOf(stands)
    const nearest = this.#spanOf(stands, 1)
    this.#spanChanged ||= !isSame(span, this.#span) || !isSame(nearest, this.#nearest)
    this.#span = span
    this.#nearest = nearest
    const asked = new Set([
      ...span,
      ...[...this.#world.ending()].filter((node) => sites.canDial(node)),
    ])
    for (const [node, { canDial }] of this.#targets) {
      if (!asked.has(node) || canDial !== sites.canDial(node) || this.#world.isResponsive(node))
        this.#targets.delete(node)
    }
    const fresh = [...asked].filter(
      (node) => !this.#targets.has(node) && !this.#world.isResponsive(node),
    )
    if (fresh.length === 0) return
    const ring = this.#spanOf(() => true)
    const isRingLost = [...ring].some((node) => this.#world.isLost(node))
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
        wasSilent: this.#world.isOverdue(node),
      })
    }
  }

  /** An open node watches the hidden ones on its way, because it is among their nearest open nodes. */
  #spanOf(stands: (node: NodeId) => boolean, reach?: number): Set<NodeId> {
    const { self, sites } = this.#world
    const counts = (node: NodeId) => (sites.isHidden(self) || !sites.isHidden(node)) && stands(node)
    return new Set(sites.rings.flatMap((ring) => [...spanOf(self, ring, counts, reach)]))
  }

  #waitMs(node: NodeId): Millis {
    return this.#world.sites.canDial(node) ? 0 : hiddenMs
  }

  #delayMs(node: NodeId, isBehindGap: boolean, now: Millis): Millis {
    if (this.#world.isLost(node)) return 0
    if (this.#world.missedBy(node) > 0) return 1_000 * this.#rng()
    const base = isBehindGap && this.#haste.use(1, now) ? gapGraceMs : graceMs
    return base * (1 + this.#rng())
  }

  /** Returns the nodes to dial now. `answered` must be called for each. */
  take(now: Millis): NodeId[] {
    let free = probesMax
    for (const { probing } of this.#targets.values()) if (probing) free -= 1
    const due: NodeId[] = []
    for (const [node, target] of this.#targets) {
      if (free <= due.length) break
      if (target.probing || target.dueAt > now) continue
      target.probing = true
      if (target.canDial) due.push(node)
      // Its agent is away, and nothing more can be known from here.
      else this.answered(node, { type: 'hung' }, now)
    }
    return due
  }

  answered(node: NodeId, answer: ProbeAnswer, now: Millis): void {
    const target = this.#targets.get(node)
    if (!target?.probing) return
    target.probing = false
    target.failures += 1
    target.dueAt = now + backoffMs(dialBackoff, target.failures, this.#rng)
    if (target.canDial && answer.type !== 'silent' && answer.type !== 'unknown')
      this.#isDeaf = false
    // A node that has lost its uplink publishes no address to dial. If it lived, it would connect by itself.
    const { isDialable, isLost, hasNextHop } = this.#world
    const isNowhere = answer.type === 'unknown' && !isDialable(node)
    const type = isNowhere && (isLost(node) || !hasNextHop(node)) ? 'silent' : answer.type
    if (type === 'connected' || type === 'unknown' || this.#isDeaf) return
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
    const isUnrest = this.#unrestUntil > now + unrest.eachMs
    return isUnrest && canDial && failing !== 'host-down' && now < since + unrest.patienceMs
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

  #stands(node: NodeId): boolean {
    if (this.#world.isResponsive(node)) return true
    // The nodes behind a missing one are checked at the same time. Otherwise the loss of a whole rack would take long
    // to find.
    if (this.#world.isOverdue(node)) return false
    const failing = this.#targets.get(node)?.failing
    return (
      failing === undefined && !this.#observed.has(node) && this.#world.missedBy(node) < evidenceMin
    )
  }

  #observe(node: NodeId, state: Failing, now: Millis): void {
    const incarnation = this.#world.incarnationOf(node)
    const before = this.#observed.get(node)
    if (incarnation === undefined) return
    const observer = this.#world.incarnation()
    const isSame = before?.state === state && before.incarnation === incarnation
    if (isSame && before.observer === observer) return
    // Enough of the nodes that watch it already report it. This node is not one of them any more.
    if (!before && !this.#span.has(node) && this.#world.missedBy(node) >= successors) return
    if (!before && this.#observed.size >= recordLimits.observed) return
    const detour = this.#detours.get(node)
    if (detour && detour.until > now && this.#world.missedBy(node) === 0) return
    this.#observed.set(node, { node, incarnation, observer, state })
    this.#news = 'reported'
  }

  /** Withdraws the report about a node that has returned or was ended. */
  #reconsider(node: NodeId, incarnation: number, now: Millis): void {
    const { isResponsive, incarnationOf, missedBy } = this.#world
    const current = incarnationOf(node)
    const isRefuted = current !== undefined && current > incarnation
    const isHandedOver =
      !this.#span.has(node) && (missedBy(node) >= successors || !this.#world.sites.canConnect(node))
    if (current === undefined) {
      if (this.#isTooSoon(node, now, endedMs)) return
    } else if (isResponsive(node)) {
      if (!isRefuted && this.#isTooSoon(node, now, refutationMs)) return
    } else if (isRefuted) this.#detour(node, now)
    else if (!isHandedOver) {
      this.#retractAt.delete(node)
      return
    }
    this.#observed.delete(node)
    this.#retractAt.delete(node)
    this.#news ??= 'retracted'
  }

  /** The node may still refute the report. Until then its own reports must not outweigh this one. */
  #isTooSoon(node: NodeId, now: Millis, delayMs: Millis): boolean {
    const at = this.#retractAt.get(node) ?? now + delayMs
    this.#retractAt.set(node, at)
    return at > now
  }

  /** The node is alive and others reach it. It is dialled at once, but not reported again so soon. */
  #detour(node: NodeId, now: Millis): void {
    const count = (this.#detours.get(node)?.count ?? 0) + 1
    this.#detours.set(node, { until: now + backoffMs(detourBackoff, count), count })
    // A node that has just returned does that once too.
    if (count === 2) this.#world.unreachable(node)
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
} as const satisfies Record<string, Failing>
