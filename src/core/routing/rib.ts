/**
 * The routing information base: the routes that this host should have. Each prefix of another node maps to a next hop,
 * or to the reason why it has none.
 */

import type { PrefixRoutingInfo } from '../claims/cluster-state.ts'
import type { Address } from '../ip/address.ts'
import { type Prefix, singleAddressPrefix } from '../ip/prefix.ts'
import { PrefixTrie } from '../ip/prefix-trie.ts'
import type { CoreConfig } from '../vocabulary/config.ts'
import type { LogNote } from '../vocabulary/note.ts'
import {
  dependsOnHost,
  isRefusedAnnouncement,
  type RoutePolicy,
  type SelectedRoute,
  selectRoute,
} from './route-selection.ts'

/** The parts of the route policy that depend on this host. */
export type RibDeps = Pick<
  RoutePolicy,
  | 'wouldDivertOwnTraffic'
  | 'isInsideAlienRoute'
  | 'isInConnectedNetwork'
  | 'isOwnAddress'
  | 'isGone'
  | 'hasBridge'
>

export class Rib {
  readonly #claimsAndAnnouncersOf: (prefix: Prefix) => PrefixRoutingInfo
  readonly #policy: RoutePolicy
  /**
   * The maximum number of announced routes (`extra`) and, separately, of routes to single containers (`kept`). Routes
   * to nodes' subnets are not limited.
   */
  readonly #routeLimit: number
  readonly #selected = new Map<string, SelectedRoute>()
  /** Kept apart from `#selected`, so that routine work does not grow with them. */
  readonly #refusedAnnouncements = new Map<string, SelectedRoute>()
  readonly #routeCounts = { extra: 0, kept: 0 }
  /** The routes that were refused because `#routeLimit` was reached, in order of arrival. */
  readonly #routesOverLimit = new Map<string, SelectedRoute>()
  /** Leaves out the refused announcements that no change of this host can affect. */
  readonly #trie = new PrefixTrie<Prefix>()

  constructor(
    { self, pools, accept, limits, tunnel, encryption }: CoreConfig,
    claimsAndAnnouncersOf: (prefix: Prefix) => PrefixRoutingInfo,
    deps: RibDeps,
  ) {
    this.#claimsAndAnnouncersOf = claimsAndAnnouncersOf
    this.#routeLimit = limits.routes
    this.#policy = {
      self,
      pools,
      accept,
      hasTunnel: tunnel !== undefined,
      hasEncryption: encryption !== undefined,
      ...deps,
    }
  }

  /**
   * Chooses the route to `prefix` again, from what the nodes now claim or announce. Returns undefined if no route is
   * wanted.
   */
  select(prefix: Prefix): SelectedRoute | undefined {
    const former = this.get(prefix)
    const before = kindCountedTowardsLimit(former)
    if (before) this.#routeCounts[before] -= 1
    const selected = this.#applyRouteLimit(
      selectRoute(this.#claimsAndAnnouncersOf(prefix), this.#policy),
    )
    const after = kindCountedTowardsLimit(selected)
    if (after) this.#routeCounts[after] += 1
    if (selected && isOverRouteLimit(selected)) this.#routesOverLimit.set(prefix.text, selected)
    else this.#routesOverLimit.delete(prefix.text)
    const home = selected && this.#homeOf(selected)
    if (former && this.#homeOf(former) !== home) this.#homeOf(former).delete(prefix.text)
    if (selected) home?.set(prefix.text, selected)
    if (isIndexed(selected) && !isIndexed(former)) this.#trie.set(prefix, prefix)
    if (!isIndexed(selected) && isIndexed(former)) this.#trie.delete(prefix)
    return selected
  }

  #homeOf(selected: SelectedRoute): Map<string, SelectedRoute> {
    return isRefusedAnnouncement(selected) ? this.#refusedAnnouncements : this.#selected
  }

  /**
   * Marks the route as refused if the limit on the number of routes is reached. Refused routes are reconsidered after
   * the kernel's routing table is next read in full.
   */
  #applyRouteLimit(selected: SelectedRoute | undefined): SelectedRoute | undefined {
    const kind = kindCountedTowardsLimit(selected)
    return selected && kind && this.#routeCounts[kind] >= this.#routeLimit
      ? { ...selected, outcome: { refusal: 'no-room' } }
      : selected
  }

  get(prefix: Pick<Prefix, 'text'>): SelectedRoute | undefined {
    return this.#selected.get(prefix.text) ?? this.#refusedAnnouncements.get(prefix.text)
  }

  all(): SelectedRoute[] {
    return [...this.#selected.values(), ...this.#refusedAnnouncements.values()]
  }

  exceptRefusedAnnouncements(): SelectedRoute[] {
    return [...this.#selected.values()]
  }

  get refusedAnnouncementCount(): number {
    return this.#refusedAnnouncements.size
  }

  prefixes(predicate: (selected: SelectedRoute) => boolean = () => true): Prefix[] {
    return this.all()
      .filter(predicate)
      .map(({ prefix }) => prefix)
  }

  /**
   * Reports that this host has reached its maximum number of routes, and how many routes were left out. Undefined if
   * none were left out.
   */
  get routeLimitProblem(): Extract<LogNote, { code: 'routes-full' }> | undefined {
    const [first] = this.#routesOverLimit.values()
    if (!first) return undefined
    const { origin: node, name } = first
    return {
      code: 'routes-full',
      most: this.#routeLimit,
      leftOut: this.#routesOverLimit.size,
      node,
      name,
    }
  }

  covering(address: Address): Prefix[] {
    return [...this.#trie.valuesContaining(singleAddressPrefix(address))]
  }

  overlapping(prefix: Prefix): Prefix[] {
    return [...this.#trie.overlapping(prefix)]
  }
}

const isIndexed = (selected: SelectedRoute | undefined): boolean =>
  selected !== undefined && (!isRefusedAnnouncement(selected) || dependsOnHost(selected))

/**
 * Returns the route's kind, or undefined if the route does not count towards the limit on the number of routes. Routes
 * to nodes' claimed subnets never count.
 */
const kindCountedTowardsLimit = (
  selected: SelectedRoute | undefined,
): 'extra' | 'kept' | undefined =>
  selected && selected.kind !== 'claim' && 'hop' in selected.outcome ? selected.kind : undefined

export const isOverRouteLimit = ({ outcome }: SelectedRoute): boolean =>
  'refusal' in outcome && outcome.refusal === 'no-room'
