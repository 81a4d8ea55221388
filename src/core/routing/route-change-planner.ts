/** Compares the wanted routes with the kernel's routes, and computes the writes that are needed. */

import type { Prefix } from '../ip/prefix.ts'
import { routeKeyString } from '../kernel/fib-view.ts'
import type { KernelRoutes } from '../kernel/kernel-routes.ts'
import { isSameRouteTarget, makeBeforeBreak, reconcileRoute } from '../kernel/reconcile-route.ts'
import type { KernelRoute, RouteChange, RouteKey } from '../kernel/route.ts'
import type { WantedFib } from './wanted-fib.ts'

/** One of our routes that another program has removed or changed. */
export interface RouteDrift {
  readonly prefix: Prefix
  readonly by: 'removed' | 'changed'
}

export class RouteChangePlanner {
  readonly #kernel: KernelRoutes
  readonly #wanted: WantedFib
  readonly #onMarkedDirty: (prefix: Prefix) => void
  readonly #dirty = new Map<string, RouteKey>()

  constructor(kernel: KernelRoutes, wanted: WantedFib, onMarkedDirty: (prefix: Prefix) => void) {
    this.#kernel = kernel
    this.#wanted = wanted
    this.#onMarkedDirty = onMarkedDirty
  }

  /** True if every route is either correct or known to be impossible to install. */
  get isSettled(): boolean {
    return this.#dirty.size === 0 && this.#kernel.isIdle
  }

  markDirty(key: RouteKey): void {
    this.#dirty.set(routeKeyString(key), { prefix: key.prefix, metric: key.metric })
    this.#onMarkedDirty(key.prefix)
  }

  markOwnedDirty(): void {
    for (const key of this.#kernel.fib.allOwned()) this.markDirty(key)
  }

  takeChanges(): RouteChange[] {
    const changes: RouteChange[] = []
    const removals = this.#wanted.mode === 'held' ? 'held' : 'allowed'
    for (const [text, key] of this.#dirty) {
      // Skip a route that is being written. It is compared again when the write's result arrives.
      if (this.#kernel.isInFlight(key)) continue
      // Keep a route with an outdated metric until its replacement is installed. The old route stays in `#dirty`, so
      // it is checked again later.
      if (removals === 'allowed' && this.#isAwaitingReplacement(key)) continue
      this.#dirty.delete(text)
      const wanted = this.#wanted.routeFor(key)
      if (this.#kernel.isKnownToFail(key, wanted?.target) || this.#wanted.isAwaitingPath(key))
        continue
      const needed = reconcileRoute(key, wanted, this.#kernel.fib, { removals })
      for (const change of makeBeforeBreak(needed, this.#kernel.fib.ownedRoute(key)?.target)) {
        this.#kernel.markInFlight(change.key)
        changes.push(change)
      }
    }
    return changes
  }

  /**
   * True if this route must stay in the kernel for now. It is being replaced by a route with a different metric, and
   * the replacement is not installed yet.
   */
  #isAwaitingReplacement(key: RouteKey): boolean {
    const { fib } = this.#kernel
    const current = this.#wanted.keyOf(key.prefix)
    if (key.metric === current.metric || this.#wanted.isCatchAll(key) || !fib.ownedRoute(key))
      return false
    if (this.#wanted.isAwaitingPath(current)) return true
    const wanted = this.#wanted.routeFor(current)
    if (!wanted || fib.ownedRoute(current) || fib.findAlienRoute(current)) return false
    return !this.#kernel.isKnownToFail(current, wanted.target)
  }

  handleRouteChange(
    route: KernelRoute,
    type: 'route-added' | 'route-removed',
    drifted: RouteDrift[],
  ): void {
    const before = this.#kernel.fib.ownedRoute(route)
    this.#kernel.handleRouteChange(route, type)
    this.markDirty(route)
    const wanted = this.#wanted.routeFor(route)
    if (!route.owned || !wanted) return
    if (type === 'route-removed') {
      // Report the removal only if our route was installed, or its write is still in flight. An in-flight write counts
      // because the removal's notification can arrive before the write's acknowledgement.
      if (!before && !this.#kernel.isInFlight(route)) return
      drifted.push({ prefix: route.prefix, by: 'removed' })
    } else if (before && !isSameRouteTarget(route.target, wanted.target)) {
      drifted.push({ prefix: route.prefix, by: 'changed' })
    }
  }
}
