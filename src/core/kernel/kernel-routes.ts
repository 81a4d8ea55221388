/**
 * Tracks the kernel's routes, and computes the fewest changes that produce the desired routes. Never touches an alien
 * route, that is, a route of another program.
 */

import type { Prefix } from '../ip/prefix.ts'
import { PrefixTrie } from '../ip/prefix-trie.ts'
import { isDeepEqual } from '../step/equal.ts'
import { unreachable } from '../step/invariant.ts'
import type { KernelRoute, RouteChange, RouteChangeResult, RouteKey, RouteTarget } from './route.ts'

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

export class FibView {
  readonly #owned = new Map<string, KernelRoute>()
  /** Other programs' routes, by prefix. One prefix may have routes in several tables or with several metrics. */
  readonly #aliens = new PrefixTrie<Map<string, KernelRoute>>()

  static fromRoutes(routes: Iterable<KernelRoute>): FibView {
    const view = new FibView()
    for (const route of routes) view.put(route)
    return view
  }

  put(route: KernelRoute): void {
    if (route.owned) {
      this.#owned.set(routeKeyString(route), route)
      return
    }
    const aliens = this.#aliens.get(route.prefix) ?? new Map<string, KernelRoute>()
    aliens.set(alienRouteKey(route), route)
    this.#aliens.set(route.prefix, aliens)
  }

  putOwned({ prefix, metric }: RouteKey, target: RouteTarget): void {
    this.put({ prefix, metric, target, owned: true })
  }

  drop(route: RouteKey & Pick<KernelRoute, 'owned' | 'otherTable'>): void {
    if (route.owned) return this.dropOwned(route)
    const aliens = this.#aliens.get(route.prefix)
    aliens?.delete(alienRouteKey(route))
    if (aliens?.size === 0) this.#aliens.delete(route.prefix)
  }

  dropOwned(key: RouteKey): void {
    this.#owned.delete(routeKeyString(key))
  }

  ownedRoute(key: RouteKey): KernelRoute | undefined {
    return this.#owned.get(routeKeyString(key))
  }

  allOwned(): Iterable<KernelRoute> {
    return this.#owned.values()
  }

  /**
   * Looks for a route that another program installed with exactly this prefix and metric. Searches only the routing
   * table that the agent writes to.
   */
  findAlienRoute({ prefix, metric }: RouteKey): KernelRoute | undefined {
    return this.#aliens.get(prefix)?.get(alienRouteKey({ metric }))
  }

  *allAliens(): Generator<KernelRoute> {
    for (const aliens of this.#aliens.values()) yield* aliens.values()
  }

  *aliensOverlapping(prefix: Prefix): Generator<KernelRoute> {
    for (const aliens of this.#aliens.overlapping(prefix)) yield* aliens.values()
  }
}

/**
 * Returns a map key for the route. With the default metric, the key is just the prefix's existing string, because
 * building and hashing a new string would cost more than the map lookup.
 */
export const routeKeyString = ({ prefix, metric }: RouteKey): string =>
  metric === (prefix.family === 4 ? 0 : 1_024) ? prefix.text : `${prefix.text}#${metric}`

const alienRouteKey = ({
  otherTable,
  metric,
}: Pick<KernelRoute, 'otherTable' | 'metric'>): string => `${otherTable ?? ''}#${metric}`

export interface WantedRoute extends RouteKey {
  readonly target: RouteTarget
}

export interface ReconcileOptions {
  /** Whether our outdated routes may be removed. Removals are `held` until the node is in sync with the cluster. */
  readonly removals: 'allowed' | 'held'
}

/** Returns the changes that reconcile one route key. If `wanted` is undefined, our route is removed. */
export function reconcileRoute(
  key: RouteKey,
  wanted: WantedRoute | undefined,
  fib: FibView,
  options: ReconcileOptions,
): RouteChange[] {
  const owned = fib.ownedRoute(key)
  const changes: RouteChange[] = []
  if (owned && !(wanted && isSameRouteTarget(owned.target, wanted.target))) {
    if (options.removals === 'held') return []
    // Remove the old route first, because the kernel refuses a second route with the same prefix and metric.
    changes.push(...changesToRemoveRoute(owned))
  } else if (owned) {
    return []
  }
  if (wanted && !fib.findAlienRoute(key)) {
    changes.push({
      type: 'add',
      key: { prefix: key.prefix, metric: key.metric },
      target: wanted.target,
    })
  }
  return changes
}

/**
 * Extends `changes` with a temporary route that carries the traffic while the real route is removed and re-added. The
 * temporary route has the next higher metric.
 */
export function makeBeforeBreak(
  changes: RouteChange[],
  oldTarget: RouteTarget | undefined,
): RouteChange[] {
  const add = changes.at(-1)
  if (add?.type !== 'add' || !oldTarget) return changes
  const targets = [oldTarget, add.target]
  // Add a temporary backup route during the replacement if the old route probably still carries traffic. We assume so
  // if either route has a tunnel or an MTU. A plain route is replaced only after its next hop has moved, so it already
  // carries nothing.
  const carriesTraffic =
    targets.every(({ type }) => type === 'via' || type === 'tunnel') &&
    targets.some((target) => target.type === 'tunnel' || 'mtu' in target)
  // Always add a temporary backup route while switching to or from an encrypted route. Without it, packets would
  // briefly take the default route in plaintext.
  const involvesEncryption = targets.some(({ type }) => type === 'encrypted')
  if (!(carriesTraffic || involvesEncryption) || add.key.metric === 0xffff_ffff) return changes
  const key = { ...add.key, metric: add.key.metric + 1 }
  return [{ ...add, key }, ...changes, { type: 'remove', key }]
}

/**
 * Returns the changes that remove one of our routes. For IPv6 they name the next hop, because the kernel may have
 * merged our route with another program's, whose next hops must stay.
 */
function changesToRemoveRoute({ prefix, metric, target }: KernelRoute): RouteChange[] {
  const key = { prefix, metric }
  const hops =
    target.type === 'via' ? [target.nextHop] : target.type === 'other' ? target.nextHops : []
  if (prefix.family === 4 || !hops || hops.length === 0) return [{ type: 'remove', key }]
  return hops.map((nextHop) => ({ type: 'remove', key, nextHop }))
}

export function isSameRouteTarget(a: RouteTarget, b: RouteTarget): boolean {
  switch (a.type) {
    case 'via':
      return (
        b.type === 'via' &&
        a.nextHop.text === b.nextHop.text &&
        a.ifindex === b.ifindex &&
        a.mtu === b.mtu
      )
    case 'unreachable':
      return b.type === 'unreachable'
    case 'on-link':
      return b.type === 'on-link' && a.ifindex === b.ifindex
    case 'tunnel':
      return (
        b.type === 'tunnel' &&
        a.ifindex === b.ifindex &&
        a.mtu === b.mtu &&
        a.hasLinkScope === b.hasLinkScope &&
        [a.near, a.far, a.source].every(
          (address, place) => address?.text === [b.near, b.far, b.source][place]?.text,
        )
      )
    case 'encrypted':
      return isDeepEqual(a, b)
    case 'other':
      return false
    default:
      return unreachable(a)
  }
}
