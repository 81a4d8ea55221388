/**
 * A fast path for checking kernel routes. It computes the expected routes once for a whole group of connected hosts,
 * instead of once per host.
 */

import type { Address } from '../../src/core/ip/address.ts'
import { overlaps } from '../../src/core/ip/prefix.ts'
import type { KernelRoute } from '../../src/core/kernel/route.ts'
import type { NodeId } from '../../src/core/records/record.ts'
import type { GroupOfConnectedHosts, HostSnapshot } from './observed.ts'

interface ExpectedRoute {
  readonly origin: NodeId
  /** Undefined if the route is unreachable. */
  readonly nextHop: Address | undefined
}

export class ExpectedRoutes {
  readonly #routes = new Map<string, ExpectedRoute>()
  readonly #routeCountByOrigin = new Map<NodeId, number>()
  /** True if one set of expected routes applies to all hosts. This class's fast check works only in that case. */
  readonly #isSameForAllHosts: boolean

  constructor({
    rankedClaims,
    nodesUsingLostSubnets,
    recordOf,
    isUnreachable,
  }: GroupOfConnectedHosts) {
    this.#isSameForAllHosts = nodesUsingLostSubnets.length === 0
    for (const { origin, claim, standing } of rankedClaims) {
      if (standing !== 'winner' || claim.state !== 'confirmed') continue
      const { prefix } = claim
      const hops = recordOf(origin)?.nextHops ?? []
      const nextHop = hops.find(({ family }) => family === prefix.family)
      if (!nextHop) continue
      this.#routes.set(prefix.text, {
        origin,
        nextHop: isUnreachable(origin) ? undefined : nextHop,
      })
      this.#routeCountByOrigin.set(origin, (this.#routeCountByOrigin.get(origin) ?? 0) + 1)
    }
  }

  /**
   * A quick check of the host's routes. True means that they are as expected. False is inconclusive, so the caller
   * must then run the full check.
   */
  matches({ id, routes, config, uplinkIfindex, ownRecord }: HostSnapshot): boolean {
    if (!this.#isSameForAllHosts) return false
    const held = ownRecord?.claims ?? []
    let owned = 0
    for (const route of routes) {
      if (!route.owned) {
        // This quick check cannot handle another program's route that overlaps an address pool. Return false, so that
        // the caller runs the full check.
        const isElsewhere = config.pools.every(({ prefix }) => !overlaps(prefix, route.prefix))
        if (isElsewhere || held.some(({ prefix }) => prefix.text === route.prefix.text)) continue
        return false
      }
      const expected = this.#routes.get(route.prefix.text)
      if (!expected || expected.origin === id) return false
      if (route.metric !== config.metric[route.prefix.family]) return false
      if (!hasExpectedTarget(route, expected, uplinkIfindex)) return false
      owned += 1
    }
    return owned === this.#routes.size - (this.#routeCountByOrigin.get(id) ?? 0)
  }
}

function hasExpectedTarget(
  { target }: KernelRoute,
  { nextHop }: ExpectedRoute,
  uplink: number,
): boolean {
  if (nextHop === undefined) return target.type === 'unreachable'
  return target.type === 'via' && target.ifindex === uplink && target.nextHop.text === nextHop.text
}
