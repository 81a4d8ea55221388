/** Indexes the kernel's routes: the agent's own by route key, and those of other programs by prefix. */

import type { Prefix } from '../ip/prefix.ts'
import { PrefixTrie } from '../ip/prefix-trie.ts'
import type { KernelRoute, RouteKey, RouteTarget } from './route.ts'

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
