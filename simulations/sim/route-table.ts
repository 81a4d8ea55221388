/** The routing tables of a simulated host, with longest-prefix lookup. Routes are listed in insertion order. */

import type { Address } from '../../src/core/ip/address.ts'
import { singleAddressPrefix } from '../../src/core/ip/prefix.ts'
import { PrefixTrie } from '../../src/core/ip/prefix-trie.ts'
import type { KernelRoute, RouteKey } from '../../src/core/kernel/route.ts'

type RouteKeyWithTable = RouteKey & Pick<KernelRoute, 'otherTable'>

export class RouteTable {
  readonly #routes = new Map<string, KernelRoute>()
  /** An index of the route keys, by table and then by prefix. */
  readonly #keysByTable = new Map<number | undefined, PrefixTrie<Set<string>>>()

  get(routeKey: RouteKeyWithTable): KernelRoute | undefined {
    return this.#routes.get(formatRouteKeyWithTable(routeKey))
  }

  set(route: KernelRoute): void {
    const key = formatRouteKeyWithTable(route)
    this.#routes.set(key, route)
    const table = this.#keysByTable.get(route.otherTable) ?? new PrefixTrie<Set<string>>()
    this.#keysByTable.set(route.otherTable, table)
    const keys = table.get(route.prefix)
    if (keys) keys.add(key)
    else table.set(route.prefix, new Set([key]))
  }

  delete(routeKey: RouteKeyWithTable): void {
    const key = formatRouteKeyWithTable(routeKey)
    this.#routes.delete(key)
    const table = this.#keysByTable.get(routeKey.otherTable)
    const keys = table?.get(routeKey.prefix)
    keys?.delete(key)
    if (keys?.size === 0) table?.delete(routeKey.prefix)
  }

  values(): Iterable<KernelRoute> {
    return this.#routes.values()
  }

  /**
   * Looks up `destination` in each of `tables` until one has a match. The longest prefix wins, then the lowest metric.
   * A non-zero `ifindex` restricts the lookup to that interface.
   */
  match(
    destination: Address,
    ifindex: number,
    tables: readonly (number | undefined)[],
  ): KernelRoute | undefined {
    const key = singleAddressPrefix(destination)
    for (const table of tables) {
      let best: KernelRoute | undefined
      for (const keys of this.#keysByTable.get(table)?.valuesContaining(key) ?? []) {
        for (const each of keys) {
          const route = this.#routes.get(each)
          if (!route || (ifindex !== 0 && !usesInterface(route, ifindex))) continue
          if (!best || isBetter(route, best)) best = route
        }
      }
      if (best) return best
    }
    return undefined
  }
}

const usesInterface = ({ target }: KernelRoute, ifindex: number): boolean =>
  target.type !== 'unreachable' && target.ifindex === ifindex

const isBetter = (a: KernelRoute, b: KernelRoute): boolean =>
  a.prefix.length !== b.prefix.length ? a.prefix.length > b.prefix.length : a.metric < b.metric

export const formatRouteKey = (key: RouteKey): string => `${key.prefix.text}#${key.metric}`

export const formatRouteKeyWithTable = (route: RouteKeyWithTable): string =>
  `${route.otherTable ?? ''} ${formatRouteKey(route)}`
