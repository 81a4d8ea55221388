/**
 * Tracks the kernel's routes, and computes the fewest changes that produce the desired routes. Never touches an alien
 * route, that is, a route of another program.
 */

import type { Prefix } from '../ip/prefix.ts'
import { PrefixTrie } from '../ip/prefix-trie.ts'
import { isEqual } from '../step/equal.ts'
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
const blockedTriesMax = 3

export class KernelRoutes {
  #fib = new FibView()
  readonly #inFlight = new Set<string>()
  readonly #failures = new Map<string, RouteWriteFailure>()
  readonly #blockedTries = new Map<string, { readonly key: RouteKey; readonly tries: number }>()
  /** The state of the route dump. `outdated` means that a dump is in progress, but another must follow. */
  #dump: 'idle' | 'wanted' | 'under-way' | 'outdated' = 'idle'

  get fib(): FibView {
    return this.#fib
  }

  get isIdle(): boolean {
    return this.#inFlight.size === 0 && this.#dump === 'idle'
  }

  isInFlight(key: RouteKey): boolean {
    return this.#inFlight.has(routeKeyString(key))
  }

  failure(key: RouteKey): RouteWriteFailure | undefined {
    return this.#failures.get(routeKeyString(key))
  }

  /**
   * True if a route write has failed, or another program has a route that may block ours. The kernel may not notify us
   * when such an obstacle goes away, so other routing changes are taken as a cue to check again.
   */
  get anyObstacle(): boolean {
    return this.#failures.size > 0 || !this.#fib.allAliens().next().done
  }

  sent(key: RouteKey): void {
    this.#inFlight.add(routeKeyString(key))
  }

  /** Requests a dump. If a dump is in progress, the next one starts after it. */
  needDump(): void {
    if (this.#dump === 'idle') this.#dump = 'wanted'
    else if (this.#dump === 'under-way') this.#dump = 'outdated'
  }

  /** Returns true if the caller must now request a dump of the kernel's routes. Marks that dump as under way. */
  askDump(): boolean {
    if (this.#dump !== 'wanted') return false
    this.#dump = 'under-way'
    return true
  }

  /**
   * Applies a dump. Returns the keys to reconcile: routes that differ from the cached state, and routes whose writes
   * had failed.
   */
  dumped(routes: readonly KernelRoute[]): { keys: RouteKey[]; hasOtherAliens: boolean } {
    const before = this.#fib
    const after = FibView.of(routes)
    const keys = [...this.#failures.values(), ...this.#blockedTries.values()].map(({ key }) => key)
    for (const route of before.allOwned()) if (!after.owned(route)) keys.push(route)
    for (const route of after.allOwned()) {
      const known = before.owned(route)
      if (!known || !isSameRouteTarget(known.target, route.target)) keys.push(route)
    }
    this.dumpEnded()
    this.#fib = after
    this.#failures.clear()
    return { keys, hasOtherAliens: !isEqual([...before.allAliens()], [...after.allAliens()]) }
  }

  dumpEnded(): void {
    this.#dump = this.#dump === 'outdated' ? 'wanted' : 'idle'
  }

  /** Forgets how often each route write was blocked by an existing route, so that a resync retries every route. */
  forgetTries(): void {
    this.#blockedTries.clear()
  }

  /**
   * True if writing the route with the target `wanted` is known to fail. A failed write with a different target, such
   * as another next hop, does not count.
   */
  isKnownToFail(key: RouteKey, wanted: RouteTarget | undefined): boolean {
    const failure = this.failure(key)
    if (!failure) return false
    return !(wanted && failure.target) || isSameRouteTarget(failure.target, wanted)
  }

  retry(key: RouteKey): void {
    this.#failures.delete(routeKeyString(key))
  }

  get failures(): RouteWriteFailure[] {
    return [...this.#failures.values()]
  }

  changed(route: KernelRoute, type: 'route-added' | 'route-removed'): void {
    const text = routeKeyString(route)
    const before = this.#fib.owned(route)
    if (type === 'route-removed') this.#fib.drop(route)
    else {
      // Another program added a route with the same key as ours. It either replaced our route or was appended after it.
      // The notification does not say which, so request a dump.
      if (before && !route.owned && route.otherTable === undefined) {
        this.#fib.drop(before)
        this.needDump()
      }
      this.#fib.put(route)
    }
    if (this.#inFlight.has(text) && route.owned) this.needDump()
    if (this.#failures.get(text)?.outcome === 'alien' || this.#blockedTries.delete(text)) {
      this.#failures.delete(text)
    }
  }

  applied({ change, outcome, error }: RouteChangeResult): void {
    const key = routeKeyString(change.key)
    const target = change.type === 'add' ? change.target : undefined
    this.#inFlight.delete(key)
    switch (outcome) {
      case 'done':
        this.#blockedTries.delete(key)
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
        this.#blockedTries.set(key, {
          key: change.key,
          tries: (this.#blockedTries.get(key)?.tries ?? 0) + 1,
        })
        this.needDump()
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
  giveUpBlocked(isWanted: (key: RouteKey) => boolean): void {
    for (const [text, { key, tries }] of this.#blockedTries) {
      if (!isWanted(key) || this.#fib.alien(key) || this.#fib.owned(key))
        this.#blockedTries.delete(text)
      else if (tries >= blockedTriesMax)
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

  static of(routes: Iterable<KernelRoute>): FibView {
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
    aliens.set(alienText(route), route)
    this.#aliens.set(route.prefix, aliens)
  }

  putOwned({ prefix, metric }: RouteKey, target: RouteTarget): void {
    this.put({ prefix, metric, target, owned: true })
  }

  drop(route: RouteKey & Pick<KernelRoute, 'owned' | 'otherTable'>): void {
    if (route.owned) return this.dropOwned(route)
    const aliens = this.#aliens.get(route.prefix)
    aliens?.delete(alienText(route))
    if (aliens?.size === 0) this.#aliens.delete(route.prefix)
  }

  dropOwned(key: RouteKey): void {
    this.#owned.delete(routeKeyString(key))
  }

  owned(key: RouteKey): KernelRoute | undefined {
    return this.#owned.get(routeKeyString(key))
  }

  allOwned(): Iterable<KernelRoute> {
    return this.#owned.values()
  }

  /**
   * Looks for a route that another program installed with exactly this prefix and metric. Searches only the routing
   * table that the agent writes to.
   */
  alien({ prefix, metric }: RouteKey): KernelRoute | undefined {
    return this.#aliens.get(prefix)?.get(alienText({ metric }))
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

const alienText = ({ otherTable, metric }: Pick<KernelRoute, 'otherTable' | 'metric'>): string =>
  `${otherTable ?? ''}#${metric}`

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
  const owned = fib.owned(key)
  const changes: RouteChange[] = []
  if (owned && !(wanted && isSameRouteTarget(owned.target, wanted.target))) {
    if (options.removals === 'held') return []
    // Remove the old route first, because the kernel refuses a second route with the same prefix and metric.
    changes.push(...removals(owned))
  } else if (owned) {
    return []
  }
  if (wanted && !fib.alien(key)) {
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
  before: RouteTarget | undefined,
): RouteChange[] {
  const add = changes.at(-1)
  if (add?.type !== 'add' || !before) return changes
  const targets = [before, add.target]
  // Guess whether the old route still carries traffic. If it does, we add a temporary backup route while replacing it.
  // Assume that it does if the old or new route uses a tunnel or sets an MTU. If both are plain `via` routes, the next
  // hop must have moved, so the old route is already dead.
  const isLive =
    targets.every(({ type }) => type === 'via' || type === 'tunnel') &&
    targets.some((target) => target.type === 'tunnel' || 'mtu' in target)
  // Always add a temporary backup route while switching to or from an encrypted route. Without it, packets would
  // briefly take the default route in plaintext.
  const isSecret = targets.some(({ type }) => type === 'encrypted')
  if (!(isLive || isSecret) || add.key.metric === 0xffff_ffff) return changes
  const key = { ...add.key, metric: add.key.metric + 1 }
  return [{ ...add, key }, ...changes, { type: 'remove', key }]
}

/**
 * Returns the changes that remove one of our routes. For IPv6 they name the next hop, because the kernel may have
 * merged our route with another program's, whose next hops must stay.
 */
function removals({ prefix, metric, target }: KernelRoute): RouteChange[] {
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
        [a.near, a.far, a.source].every(
          (address, place) => address?.text === [b.near, b.far, b.source][place]?.text,
        )
      )
    case 'encrypted':
      return isEqual(a, b)
    case 'other':
      return false
    default:
      return unreachable(a)
  }
}
