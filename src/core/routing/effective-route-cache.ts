/** Caches kernel route lookups, which show whether traffic to each prefix actually takes the agent's route. */

import { type Address, address } from '../ip/address.ts'
import { contains, containsAddress, type Prefix } from '../ip/prefix.ts'
import { routeKeyString } from '../kernel/fib-view.ts'
import type { EffectiveRouteQuery, EffectiveRouteResult, RouteKey } from '../kernel/route.ts'
import { kernelRequestBatchSize } from '../step/batched-work-queue.ts'

/** Why some packets to a prefix do not take our route. */
export type WhyRouteIsUnused =
  | { readonly type: 'dead' }
  /**
   * Another route overrides ours. We detect this by looking up a few sample addresses in the prefix. `part` says
   * whether all of them take the other route, or only some.
   */
  | {
      readonly type: 'shadowed'
      readonly by: string
      readonly part: 'all' | 'some'
      /** True if the route that overrides ours is for a prefix inside one of the cluster's address pools. */
      readonly isInPool: boolean
      /** The address pool that contains the destination prefix of our route, if any. */
      readonly pool?: string
      /** The id of the routing table that holds our routes. Undefined for the main table. */
      readonly table?: number
    }

interface InnerRoute {
  readonly prefix: Prefix
  /** The route to `prefix`, as `ip route` prints it. */
  readonly text: string
}

interface EffectiveRouteCacheDeps {
  readonly table: number | undefined
  /** Returns the known routes of other programs inside a prefix. */
  aliensWithin(prefix: Prefix): Iterable<InnerRoute>
  hasHostRoute(address: Address): boolean
  /** Called when a kernel route lookup for an address in `prefix` gives a new result. */
  onUsageChanged(prefix: Prefix): void
  /**
   * Returns the address pool that contains the prefix, if any. The agent has a complete view of other programs' routes
   * only inside the pools.
   */
  poolOf(prefix: Prefix): string | undefined
}

/**
 * Other programs may have more specific routes inside one of our prefixes. At most this many per prefix are checked
 * with a kernel lookup.
 */
const innerRoutesMax = 4

export class EffectiveRouteCache {
  readonly #deps: EffectiveRouteCacheDeps
  /**
   * The latest results of kernel route lookups, by route key and then by the address that was looked up. A result is
   * undefined while its first lookup is pending.
   */
  readonly #lookupResults = new Map<string, Map<string, EffectiveRouteResult['use'] | undefined>>()
  readonly #recheckQueue = new Map<string, RouteKey>()

  constructor(deps: EffectiveRouteCacheDeps) {
    this.#deps = deps
  }

  /** Queues a kernel lookup to recheck whether the route is in use. The cached result applies in the meantime. */
  markStale(key: RouteKey): void {
    this.#recheckQueue.set(routeKeyString(key), key)
  }

  /**
   * Takes a batch of routes off the recheck queue. Returns the kernel lookups that will show whether those routes are
   * in use.
   */
  takeDueLookups(isInstalled: (key: RouteKey) => boolean): EffectiveRouteQuery[] {
    const questions: EffectiveRouteQuery[] = []
    for (const [text, key] of this.#recheckQueue) {
      if (questions.length >= kernelRequestBatchSize) break
      this.#recheckQueue.delete(text)
      if (!isInstalled(key)) {
        this.#lookupResults.delete(text)
        continue
      }
      const before = this.#lookupResults.get(text)
      const destinations = this.#chooseLookupAddresses(key.prefix)
      const isSame =
        before?.size === destinations.length && destinations.every((to) => before.has(to.text))
      if (!isSame) {
        this.#deps.onUsageChanged(key.prefix)
        this.#lookupResults.set(
          text,
          new Map(destinations.map((to) => [to.text, before?.get(to.text)])),
        )
      }
      for (const destination of destinations) questions.push({ key, destination })
    }
    return questions
  }

  recordLookupResult({ question, use }: EffectiveRouteResult): void {
    const answers = this.#lookupResults.get(routeKeyString(question.key))
    const { text } = question.destination
    if (!answers?.has(text)) return
    const before = answers.get(text)
    if (before && formatRouteUse(before) === formatRouteUse(use)) return
    answers.set(text, use)
    this.#deps.onUsageChanged(question.key.prefix)
  }

  /**
   * True once we know whether the kernel uses the route. We find out by looking up a few addresses in its prefix, and
   * all of those lookups must have been answered.
   */
  isKnown(key: RouteKey): boolean {
    const answers = this.#lookupResults.get(routeKeyString(key))
    return answers !== undefined && ![...answers.values()].includes(undefined)
  }

  whyUnused(key: RouteKey): WhyRouteIsUnused | undefined {
    const answers = [...(this.#lookupResults.get(routeKeyString(key)) ?? [])]
    if (answers.some(([, use]) => use?.type === 'dead')) return { type: 'dead' }
    const diverted = answers.filter(([, use]) => use?.type === 'other' || use?.type === 'none')
    const [first] = diverted
    if (!first) return undefined
    const part = diverted.length === answers.length ? 'all' : 'some'
    const { poolOf, table } = this.#deps
    const pool = poolOf(key.prefix)
    const overridingRoute = this.#describeOverridingRoute(key.prefix, first)
    return {
      type: 'shadowed',
      ...overridingRoute,
      part,
      ...(pool && { pool }),
      ...(table && { table }),
    }
  }

  /**
   * Chooses the addresses to look up in the kernel, to check that it really uses our route to `prefix`:
   * - sample addresses that should take our route;
   * - one address from each more specific route of another program, up to `innerRoutesMax`.
   */
  #chooseLookupAddresses(prefix: Prefix): Address[] {
    const { aliensWithin, hasHostRoute, poolOf } = this.#deps
    const innerPrefixes: Prefix[] = []
    for (const alien of aliensWithin(prefix)) {
      if (innerPrefixes.length >= innerRoutesMax) break
      innerPrefixes.push(alien.prefix)
    }
    const found: Address[] = []
    for (const sample of sampleAddressesIn(prefix)) {
      if (innerPrefixes.some((inside) => containsAddress(inside, sample))) continue
      if (prefix.first !== prefix.last && hasHostRoute(sample)) continue
      found.push(sample)
      // Inside our pools, one sample address is enough, because we track every foreign route that could divert part of
      // the prefix. Outside our pools, keep sampling.
      if (poolOf(prefix)) break
    }
    if (found.length === 0) found.push(firstUsableAddress(prefix))
    for (const inside of innerPrefixes) {
      const destination = firstUsableAddress(inside)
      if (!found.some(({ text }) => text === destination.text)) found.push(destination)
    }
    return found
  }

  /**
   * Describes the route that the kernel uses for `destination` instead of ours. If that route rejects packets, the
   * kernel does not identify it, so we look it up in our cache.
   */
  #describeOverridingRoute(
    prefix: Prefix,
    [destination, use]: [string, EffectiveRouteResult['use'] | undefined],
  ): { by: string; isInPool: boolean } {
    const { aliensWithin, poolOf } = this.#deps
    if (use?.type === 'other') return { by: use.route, isInPool: !!poolOf(use.prefix) }
    for (const alien of aliensWithin(prefix)) {
      if (firstUsableAddress(alien.prefix).text !== destination) continue
      return { by: alien.text, isInPool: !!poolOf(alien.prefix) }
    }
    return { by: `no route (${use?.type === 'none' ? use.error : ''})`, isInPool: false }
  }
}

/**
 * True if the lookup suggests that our route is missing: it found no route, or only a broader one. The kernel deletes
 * routes without a notification when their link or address is removed.
 */
export const lookupSuggestsRouteIsMissing = ({ question, use }: EffectiveRouteResult): boolean => {
  if (use.type === 'none') return true
  const { prefix } = question.key
  return (
    use.type === 'other' &&
    use.otherTable === undefined &&
    use.prefix.length < prefix.length &&
    contains(use.prefix, prefix)
  )
}

/**
 * Yields sample addresses for route lookups: the prefix's first usable address, then others spread across the prefix.
 */
export function* sampleAddressesIn(prefix: Prefix): Generator<Address> {
  const { family, first, last } = prefix
  yield firstUsableAddress(prefix)
  if (last - first < 2n) return
  const half = first + (last - first) / 2n
  for (const value of [last - 1n, half, first + (half - first) / 2n, half + (last - half) / 2n]) {
    yield address(family, value)
  }
}

const firstUsableAddress = ({ family, first, last }: Prefix): Address =>
  address(family, last - first < 2n ? first : first + 1n)

const formatRouteUse = (use: EffectiveRouteResult['use']): string =>
  use.type === 'other' ? use.route : use.type === 'none' ? `none ${use.error}` : use.type
