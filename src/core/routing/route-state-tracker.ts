/** Determines the state of each wanted route, for the operator. */

import type { ClusterState } from '../claims/cluster-state.ts'
import type { Prefix } from '../ip/prefix.ts'
import type { KernelRoutes } from '../kernel/kernel-routes.ts'
import type { LocalNetworks } from '../kernel/local-networks.ts'
import { isSameRouteTarget } from '../kernel/reconcile-route.ts'
import type { KernelRoute, RouteKey } from '../kernel/route.ts'
import type { LivenessTracker } from '../liveness/liveness-tracker.ts'
import { toPathView } from '../paths/diagnosis.ts'
import type { PathTable } from '../paths/path-table.ts'
import type { OffLinkNextHopDiagnosis } from '../paths/path-view.ts'
import type { ConnectedPeers } from '../records/connected-peers.ts'
import type { AgentContext } from '../step/agent-context.ts'
import type { Problem } from '../vocabulary/note.ts'
import type { RouteState, RouteView } from '../vocabulary/view.ts'
import type { WhyRouteIsUnused } from './effective-route-cache.ts'
import type { EffectiveRouteChecker } from './effective-route-checker.ts'
import { isOverRouteLimit, type Rib } from './rib.ts'
import { isRefusedAnnouncement, type SelectedRoute } from './route-selection.ts'
import type { WantedFib } from './wanted-fib.ts'

interface RouteStatesDeps {
  readonly rib: Rib
  readonly wanted: WantedFib
  readonly kernel: KernelRoutes
  readonly paths: PathTable
  readonly locals: LocalNetworks
  readonly checks: EffectiveRouteChecker
}

export interface NodeLookupDeps {
  readonly cluster: ClusterState
  readonly liveness: LivenessTracker
  readonly peers: ConnectedPeers
}

/** How many refused announcements are logged and listed as problems. `starling routes` shows them all. */
const refusalsReportedMax = 256

export class RouteStateTracker {
  readonly #context: AgentContext
  readonly #router: RouteStatesDeps
  readonly #deps: NodeLookupDeps
  readonly #lastLoggedStates = new Map<string, RouteState>()
  readonly #changed = new Set<string>()
  /** Routes that have changed. Each stays in this set until a lookup confirms that the kernel uses it. */
  readonly #unconfirmedRoutes = new Set<string>()
  /** The refused announcements, oldest first, except those that exceed the route limit. */
  readonly #refusals = new Set<string>()
  #isAtRouteLimit = false

  constructor(context: AgentContext, router: RouteStatesDeps, deps: NodeLookupDeps) {
    this.#context = context
    this.#router = router
    this.#deps = deps
  }

  /**
   * Our routes in the kernel that are stale: no node announces their prefix, or their metric is not the configured one.
   */
  get staleRoutes(): KernelRoute[] {
    const { kernel, wanted } = this.#router
    return [...kernel.fib.allOwned()].filter((route) => !wanted.isWanted(route))
  }

  get problems(): Problem[] {
    const full = this.#router.rib.routeLimitProblem
    const ofRoutes = this.#possiblyFaulty.flatMap((selected) => this.#problem(selected) ?? [])
    return full ? [full, ...ofRoutes] : ofRoutes
  }

  *views(routes: readonly SelectedRoute[] = this.#router.rib.all()): Generator<RouteView> {
    const { rib, kernel, wanted } = this.#router
    for (const { prefix } of routes) {
      const selected = rib.get(prefix)
      if (selected) yield this.#view(selected)
    }
    for (const route of [...kernel.fib.allOwned()])
      if (!wanted.isWanted(route)) yield staleRouteView(route)
  }

  /** The routes that may have a problem, so that a status query can skip the thousands of healthy routes. */
  get #possiblyFaulty(): SelectedRoute[] {
    const refusals: string[] = []
    for (const text of this.#refusals) if (refusals.push(text) === refusalsReportedMax) break
    const texts = new Set([...this.#unconfirmedRoutes, ...refusals, ...this.#changed])
    return [...texts].flatMap((text) => this.#router.rib.get({ text }) ?? [])
  }

  /**
   * True if the kernel uses all of our routes and holds no stale ones. Prefixes that this node refuses to route are
   * ignored.
   */
  get areAllRoutesInUse(): boolean {
    const areUsed = this.#possiblyFaulty.every((selected) => {
      const state = this.stateOf(selected)
      if (state === 'refused') return true
      if (!this.#isUsageKnown(selected)) return false
      const bypass = this.#whyUnused(selected.prefix)
      // A more specific route may divert part of our route's prefix. Count our route as in use anyway: the diversion
      // is reported to the operator, but may be intentional.
      return state === 'installed' || (bypass?.type === 'shadowed' && bypass.part === 'some')
    })
    return areUsed && this.staleRoutes.length === 0
  }

  /**
   * Marks the route's state for re-evaluation. Must be called whenever anything that affects that state may have
   * changed.
   */
  markChanged({ text }: Prefix): void {
    this.#changed.add(text)
  }

  /** Logs new route problems. A route is logged once, when its problem begins. */
  logNewProblems(): void {
    const { rib } = this.#router
    const full = rib.routeLimitProblem
    if (full && !this.#isAtRouteLimit) this.#context.note(full)
    this.#isAtRouteLimit = full !== undefined
    for (const text of this.#changed) {
      this.#unconfirmedRoutes.delete(text)
      const selected = rib.get({ text })
      const isRefused = selected !== undefined && isRefusedAnnouncement(selected)
      if (isRefused && !isOverRouteLimit(selected)) this.#refusals.add(text)
      else this.#refusals.delete(text)
      if (!selected || (isRefused && this.#refusals.size > refusalsReportedMax)) continue
      const state = this.stateOf(selected)
      const isConfirmed = state === 'installed' && this.#isUsageKnown(selected)
      if (!isRefused && !isConfirmed) this.#unconfirmedRoutes.add(text)
      // Log only a new state, and skip the transient `missing` state. Otherwise every failed retry would log the same
      // problem again.
      if (state === 'missing' || this.#lastLoggedStates.get(text) === state) continue
      this.#lastLoggedStates.set(text, state)
      const problem = this.#problem(selected)
      if (problem) this.#context.note(problem)
    }
    this.#changed.clear()
  }

  stateOf({ prefix, outcome }: SelectedRoute): RouteState {
    const { kernel, wanted: wantedFib } = this.#router
    const key = wantedFib.keyOf(prefix)
    if ('refusal' in outcome) return 'refused'
    if (wantedFib.diagnoseOffLink(prefix)) return 'not-on-link'
    const wanted = wantedFib.routeFor(key)
    const owned = kernel.fib.ownedRoute(key)
    if (owned && wanted && isSameRouteTarget(owned.target, wanted.target)) {
      return this.#whyUnused(prefix)?.type ?? 'installed'
    }
    if (this.#blockingAlienRoute(key)) return 'alien'
    const failure = kernel.writeFailureOf(key)
    // If another program's route blocked our write (`alien`), report our route as missing for now. We cannot identify
    // the blocking route until the next kernel dump.
    return failure && failure.outcome !== 'alien' ? failure.outcome : 'missing'
  }

  /** Called when the route is no longer wanted. If it comes back with the same problem, the problem is logged again. */
  forget(prefix: Prefix): void {
    this.#lastLoggedStates.delete(prefix.text)
  }

  #problem(selected: SelectedRoute): Problem | undefined {
    const { prefix, origin, outcome } = selected
    const route = { prefix: prefix.text, origin }
    // Do not report problems with routes to single containers, because there may be thousands. The route to the same
    // node's subnet will show the same problem.
    const isKeptRoute = selected.kind === 'kept'
    switch (this.stateOf(selected)) {
      case 'refused': {
        if (!('refusal' in outcome) || isOverRouteLimit(selected) || isKeptRoute) return undefined
        const { kind, name } = selected
        const by = this.#describeConflict(selected)
        const via = this.#deps.peers.get(origin)?.address
        return {
          code: 'route-refused',
          ...route,
          name,
          kind,
          why: outcome.refusal,
          ...(by !== undefined && { by }),
          ...(via !== undefined && { via }),
        }
      }
      case 'not-on-link': {
        const offLink = this.#diagnoseOffLink(selected)
        return offLink && !isKeptRoute
          ? { code: 'route-off-link', ...route, ...offLink }
          : undefined
      }
      case 'alien':
        return { code: 'route-alien', ...route }
      case 'shadowed':
        return this.#shadowedRouteProblem(selected)
      case 'dead':
        return { code: 'route-dead', prefix: prefix.text }
      case 'failed':
        return { code: 'route-failed', prefix: prefix.text, error: this.#errorOf(prefix) }
      default:
        return undefined
    }
  }

  #view(selected: SelectedRoute): RouteView {
    const { prefix, origin, name, kind, outcome } = selected
    const { wanted, kernel, paths } = this.#router
    const { liveness, cluster } = this.#deps
    const key = wanted.keyOf(prefix)
    const found = paths.forPrefix(prefix)
    const path =
      found &&
      toPathView(found, liveness.stateOf(found.node), this.#context.config, cluster.records)
    const state = this.stateOf(selected)
    return {
      prefix,
      origin,
      name,
      kind,
      wanted: wanted.routeFor(key)?.target,
      kernel: kernel.fib.ownedRoute(key) ?? this.#blockingAlienRoute(key),
      state,
      refusal: 'refusal' in outcome ? outcome.refusal : undefined,
      refusedFor: this.#describeConflict(selected) ?? '',
      wrapped: path?.wrapped,
      path,
      offLink: state === 'not-on-link' ? this.#diagnoseOffLink(selected) : undefined,
      shadow: this.#whyUnused(prefix),
      error: this.#errorOf(prefix),
    }
  }

  #describeConflict({ prefix, outcome }: SelectedRoute): string | undefined {
    if (!('refusal' in outcome)) return undefined
    const isLocal = outcome.refusal === 'own-address' || outcome.refusal === 'local-network'
    return isLocal ? this.#router.locals.describeOverlappingRoute(prefix) : outcome.by
  }

  #diagnoseOffLink({ prefix, outcome }: SelectedRoute): OffLinkNextHopDiagnosis | undefined {
    if (!('hop' in outcome)) return undefined
    return this.#router.wanted.diagnoseOffLink(prefix) ?? { nextHop: outcome.hop.address.text }
  }

  #shadowedRouteProblem({ prefix, name }: SelectedRoute): Problem | undefined {
    const bypass = this.#whyUnused(prefix)
    if (bypass?.type !== 'shadowed') return undefined
    const { type: _, ...shadow } = bypass
    return { code: 'route-shadowed', prefix: prefix.text, name, ...shadow }
  }

  #blockingAlienRoute(key: RouteKey): KernelRoute | undefined {
    const { locals, kernel } = this.#router
    return locals.isOwnedBridgeSubnet(key.prefix) ? undefined : kernel.fib.findAlienRoute(key)
  }

  #isUsageKnown({ prefix }: SelectedRoute): boolean {
    return this.#router.checks.usage.isKnown(this.#router.wanted.keyOf(prefix))
  }

  #whyUnused(prefix: Prefix): WhyRouteIsUnused | undefined {
    return this.#router.checks.usage.whyUnused(this.#router.wanted.keyOf(prefix))
  }

  #errorOf(prefix: Prefix): string {
    return this.#router.kernel.writeFailureOf(this.#router.wanted.keyOf(prefix))?.error ?? ''
  }
}

/** Describes a stale route of ours: nobody announces it, or its metric is outdated. */
const staleRouteView = (kernel: KernelRoute): RouteView => ({
  prefix: kernel.prefix,
  origin: undefined,
  name: '',
  kind: 'leftover',
  wanted: undefined,
  kernel,
  state: 'leftover',
  refusal: undefined,
  refusedFor: '',
  shadow: undefined,
  error: '',
})
