/** Tracks the kernel's routes, including the agent's writes that are pending or have failed. */

import type { Prefix } from '../ip/prefix.ts'
import { isDeepEqual } from '../step/equal.ts'
import { FibView, routeKeyString } from './fib-view.ts'
import { isSameRouteTarget } from './reconcile-route.ts'
import type { KernelRoute, RouteChangeResult, RouteKey, RouteTarget } from './route.ts'

/** A failed route write. The outcome `alien` means that another route with the same key already exists. */
export interface RouteWriteFailure {
  readonly key: RouteKey
  readonly outcome: 'alien' | 'not-on-link' | 'failed'
  readonly error: string | undefined
  /** Where the route was meant to lead. Undefined if the failed write was a removal. */
  readonly target: RouteTarget | undefined
}

/**
 * Adding a route can fail with EEXIST even though route dumps show no conflicting route. After this many attempts, the
 * agent gives up until the route changes in the kernel or a resync is run.
 */
const blockedAttemptsMax = 3

export class KernelRoutes {
  #fib = new FibView()
  readonly #inFlight = new Set<string>()
  readonly #failures = new Map<string, RouteWriteFailure>()
  readonly #blockedAttempts = new Map<string, { readonly key: RouteKey; readonly tries: number }>()
  /** The state of the route dump. `outdated` means that a dump is in progress, but another must follow. */
  #dumpState: 'idle' | 'wanted' | 'under-way' | 'outdated' = 'idle'

  get fib(): FibView {
    return this.#fib
  }

  get isIdle(): boolean {
    return this.#inFlight.size === 0 && this.#dumpState === 'idle'
  }

  isInFlight(key: RouteKey): boolean {
    return this.#inFlight.has(routeKeyString(key))
  }

  writeFailureOf(key: RouteKey): RouteWriteFailure | undefined {
    return this.#failures.get(routeKeyString(key))
  }

  /**
   * True if a route write has failed, or another program has a route that may block ours. The kernel may not notify us
   * when the obstacle goes away, so while this is true, unrelated routing changes trigger a recheck.
   */
  get hasObstacle(): boolean {
    return this.#failures.size > 0 || !this.#fib.allAliens().next().done
  }

  markInFlight(key: RouteKey): void {
    this.#inFlight.add(routeKeyString(key))
  }

  /** Requests a dump. If a dump is in progress, the next one starts after it. */
  requestDump(): void {
    if (this.#dumpState === 'idle') this.#dumpState = 'wanted'
    else if (this.#dumpState === 'under-way') this.#dumpState = 'outdated'
  }

  /** Returns true if the caller must now request a dump of the kernel's routes. Marks that dump as under way. */
  startDumpIfWanted(): boolean {
    if (this.#dumpState !== 'wanted') return false
    this.#dumpState = 'under-way'
    return true
  }

  /**
   * Applies a dump. Returns the keys to reconcile: routes that differ from the cached state, and routes whose writes
   * had failed.
   */
  applyDump(routes: readonly KernelRoute[]): { keys: RouteKey[]; haveAliensChanged: boolean } {
    const before = this.#fib
    const after = FibView.fromRoutes(routes)
    const keys = [...this.#failures.values(), ...this.#blockedAttempts.values()].map(
      ({ key }) => key,
    )
    for (const route of before.allOwned()) if (!after.ownedRoute(route)) keys.push(route)
    for (const route of after.allOwned()) {
      const known = before.ownedRoute(route)
      if (!known || !isSameRouteTarget(known.target, route.target)) keys.push(route)
    }
    this.finishDump()
    this.#fib = after
    this.#failures.clear()
    return {
      keys,
      haveAliensChanged: !isDeepEqual([...before.allAliens()], [...after.allAliens()]),
    }
  }

  finishDump(): void {
    this.#dumpState = this.#dumpState === 'outdated' ? 'wanted' : 'idle'
  }

  /** Forgets how often each route write was blocked by an existing route, so that a resync retries every route. */
  resetBlockedAttempts(): void {
    this.#blockedAttempts.clear()
  }

  /**
   * True if writing the route with the target `wanted` is known to fail. A failed write with a different target, such
   * as another next hop, does not count.
   */
  isKnownToFail(key: RouteKey, wanted: RouteTarget | undefined): boolean {
    const failure = this.writeFailureOf(key)
    if (!failure) return false
    return !(wanted && failure.target) || isSameRouteTarget(failure.target, wanted)
  }

  clearFailure(key: RouteKey): void {
    this.#failures.delete(routeKeyString(key))
  }

  get failures(): RouteWriteFailure[] {
    return [...this.#failures.values()]
  }

  handleRouteChange(route: KernelRoute, type: 'route-added' | 'route-removed'): void {
    const text = routeKeyString(route)
    const before = this.#fib.ownedRoute(route)
    if (type === 'route-removed') this.#fib.drop(route)
    else {
      // Another program added a route with the same key as ours. It either replaced our route or was appended after it.
      // The notification does not say which, so request a dump.
      if (before && !route.owned && route.otherTable === undefined) {
        this.#fib.drop(before)
        this.requestDump()
      }
      this.#fib.put(route)
    }
    if (this.#inFlight.has(text) && route.owned) this.requestDump()
    if (this.#failures.get(text)?.outcome === 'alien' || this.#blockedAttempts.delete(text)) {
      this.#failures.delete(text)
    }
  }

  handleWriteResult({ change, outcome, error }: RouteChangeResult): void {
    const key = routeKeyString(change.key)
    const target = change.type === 'add' ? change.target : undefined
    this.#inFlight.delete(key)
    switch (outcome) {
      case 'done':
        this.#blockedAttempts.delete(key)
        if (change.type === 'add') this.#fib.putOwned(change.key, change.target)
        else this.#fib.dropOwned(change.key)
        return
      case 'absent':
        this.#fib.dropOwned(change.key)
        return
      case 'exists':
        // A route with this prefix and metric already exists. Request a dump to find out whether it is another
        // program's, or our cache was out of date.
        this.#failures.set(key, { key: change.key, outcome: 'alien', error, target })
        this.#blockedAttempts.set(key, {
          key: change.key,
          tries: (this.#blockedAttempts.get(key)?.tries ?? 0) + 1,
        })
        this.requestDump()
        return
      default:
        this.#failures.set(key, {
          key: change.key,
          outcome: outcome === 'not-on-link' ? 'not-on-link' : 'failed',
          error,
          target,
        })
    }
  }

  /**
   * Marks a route write as failed if the kernel keeps rejecting it with EEXIST although we can see no conflicting
   * route.
   */
  failBlockedWrites(isWanted: (key: RouteKey) => boolean): void {
    for (const [text, { key, tries }] of this.#blockedAttempts) {
      if (!isWanted(key) || this.#fib.findAlienRoute(key) || this.#fib.ownedRoute(key))
        this.#blockedAttempts.delete(text)
      else if (tries >= blockedAttemptsMax)
        this.#failures.set(text, { key, outcome: 'failed', error: 'EEXIST', target: undefined })
    }
  }

  /** Yields other programs' routes inside `prefix`, which the kernel prefers because they are more specific. */
  *aliensWithin(prefix: Prefix): Generator<KernelRoute> {
    for (const alien of this.#fib.aliensOverlapping(prefix)) {
      if (alien.prefix.length > prefix.length) yield alien
    }
  }
}
