/**
 * The routing information base: the routes that this host should have. Each prefix of another node maps to a next hop,
 * or to the reason why it has none.
 */

import {
  formatPrefixOwner,
  isPrefixOnAcceptList,
  type ReasonToRejectAnnouncedPrefix,
  validateAnnouncedPrefix,
} from '../claims/announced-prefix.ts'
import type { PrefixRoutingInfo } from '../claims/cluster-state.ts'
import type { RouteRefusalReason } from '../codes/refusal.ts'
import { type Address, address, isLinkLocal } from '../ip/address.ts'
import { isSubnetOfPool, type Pool } from '../ip/pool.ts'
import { contains, containsAddress, type Prefix, singleAddressPrefix } from '../ip/prefix.ts'
import { PrefixTrie } from '../ip/prefix-trie.ts'
import type { HostInterfaces } from '../kernel/host-interfaces.ts'
import type { WantedRoute } from '../kernel/kernel-routes.ts'
import type { RouteKey } from '../kernel/route.ts'
import { diagnoseOffLinkNextHop } from '../paths/diagnosis.ts'
import { type AnnouncedNextHop, announcedNextHops } from '../paths/next-hop-cache.ts'
import type { PathTable } from '../paths/path-table.ts'
import type { OffLinkNextHopDiagnosis } from '../paths/path-view.ts'
import type { NodeId, NodeRecord, UnderlayInfo } from '../records/record.ts'
import { unreachable } from '../step/invariant.ts'
import type { CoreConfig } from '../vocabulary/config.ts'
import type { LogNote } from '../vocabulary/note.ts'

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
  readonly #routeCounts = { extra: 0, kept: 0 }
  /** The routes that were refused because `#routeLimit` was reached, in order of arrival. */
  readonly #routesOverLimit = new Map<string, SelectedRoute>()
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
   * Chooses the route to `prefix` again, from what the nodes now claim or announce. Returns false if no route is
   * wanted.
   */
  select(prefix: Prefix): boolean {
    const before = kindCountedTowardsLimit(this.#selected.get(prefix.text))
    if (before) this.#routeCounts[before] -= 1
    const selected = this.#applyRouteLimit(
      selectRoute(this.#claimsAndAnnouncersOf(prefix), this.#policy),
    )
    const after = kindCountedTowardsLimit(selected)
    if (after) this.#routeCounts[after] += 1
    if (selected && isOverRouteLimit(selected)) this.#routesOverLimit.set(prefix.text, selected)
    else this.#routesOverLimit.delete(prefix.text)
    if (selected) {
      this.#selected.set(prefix.text, selected)
      this.#trie.set(prefix, prefix)
    } else {
      this.#selected.delete(prefix.text)
      this.#trie.delete(prefix)
    }
    return selected !== undefined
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
    return this.#selected.get(prefix.text)
  }

  all(): SelectedRoute[] {
    return [...this.#selected.values()]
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

/** True if routing policy allows the route, whether or not it has a usable next hop. */
export const isRoutePermitted = (selected: SelectedRoute | undefined): boolean =>
  selected !== undefined &&
  !('refusal' in selected.outcome && selected.outcome.refusal !== 'no-next-hop')

/**
 * True if the route can change even while node records and interfaces stay the same:
 * - A rejected route (no `record` in its outcome) depends on the host's other routes.
 * - A route across NAT depends on which peers are connected.
 */
export const needsFrequentRecomputation = (
  { outcome }: SelectedRoute,
  here: UnderlayInfo | undefined,
): boolean => !('record' in outcome) || !!(here?.nat ?? outcome.record.nat)

interface NextHopOutcome {
  readonly hop: AnnouncedNextHop
  /** True if the next hop's host is down. The route then rejects packets, so that senders fail fast. */
  readonly isHostDown: boolean
  readonly record: NodeRecord
}

/** The route chosen for another node's prefix: either a next hop, or the reason why there is none. */
export interface SelectedRoute {
  readonly prefix: Prefix
  /**
   * Why the prefix is routed to the node:
   * - `claim`: it is the node's subnet.
   * - `extra`: the node announces a route to it.
   * - `kept`: it is the address of a container that remains in one of the node's former subnets.
   */
  readonly kind: 'claim' | 'extra' | 'kept'
  readonly origin: NodeId
  readonly name: string
  readonly outcome:
    | NextHopOutcome
    /** The route leads to the local bridge, because its destination is a container on this host. */
    | { readonly onBridge: true }
    /**
     * This host refuses to install the route. If the reason is a conflict, `by` names the conflicting prefix and the
     * node that it belongs to.
     */
    | { readonly refusal: RouteRefusalReason; readonly by?: string }
}

/** Decides which routes this host accepts. */
export interface RoutePolicy {
  readonly self: NodeId
  readonly pools: readonly Pool[]
  readonly accept: readonly Prefix[]
  /**
   * True if a route to `prefix` would divert traffic meant for this host's networks, its containers' subnet, or a next
   * hop.
   */
  wouldDivertOwnTraffic(prefix: Prefix): boolean
  /**
   * True if a route to `prefix` would take traffic from another program's less specific route inside an address pool.
   */
  isInsideAlienRoute(prefix: Prefix): boolean
  /** True if `prefix` lies in a directly connected network, whether inside the pools or not. */
  isInConnectedNetwork(prefix: Prefix): boolean
  isOwnAddress(address: Address): boolean
  readonly hasBridge: boolean
  /** True if the node's whole host is down, not just its agent. */
  isGone(node: NodeId): boolean
  readonly hasTunnel: boolean
  readonly hasEncryption?: boolean
}

export function selectRoute(
  announced: PrefixRoutingInfo,
  policy: RoutePolicy,
): SelectedRoute | undefined {
  const holder = chooseDestinationNode(announced, policy)
  if (!holder) return undefined
  const isOwn = holder.origin === policy.self
  if (isOwn && !(holder.kind === 'kept' && policy.hasBridge)) return undefined
  const record = announced.record(holder.origin)
  if (!record) return undefined
  const { prefix } = announced
  const { kind, origin, fault } = holder
  if (isOwn) return { prefix, kind, origin, name: record.name, outcome: { onBridge: true } }
  const outcome = fault
    ? { refusal: fault.why, by: formatPrefixOwner(fault, (node) => announced.record(node)?.name) }
    : evaluateRoute({ prefix, kind, record }, policy)
  return { prefix, kind, origin, name: record.name, outcome }
}

interface DestinationNode {
  readonly kind: SelectedRoute['kind']
  readonly origin: NodeId
  readonly fault?: ReasonToRejectAnnouncedPrefix
}

/**
 * Returns the node to route the prefix to. In order of priority, that is:
 * 1. the node with a confirmed claim on the prefix;
 * 2. a previous owner whose container still uses the address;
 * 3. a node that announces a route to the prefix.
 *
 * If several nodes announce the route, we prefer the local node, then live nodes, then the lowest id.
 */
function chooseDestinationNode(
  announced: PrefixRoutingInfo,
  policy: RoutePolicy,
): DestinationNode | undefined {
  const { winner, announcers, prefix, ownerLookup } = announced
  // A subnet gets a route only once its claim is confirmed.
  if (winner?.claim.state === 'confirmed') return { kind: 'claim', origin: winner.origin }
  const keeper = announced.keptAddressOwner(policy)
  if (keeper !== undefined) return { kind: 'kept', origin: keeper }
  const nodes = [...announcers].sort()
  const inOrder = [
    ...nodes.filter((node) => node === policy.self),
    ...nodes.filter((node) => !policy.isGone(node)),
    ...nodes.filter((node) => policy.isGone(node)),
  ]
  let refused: DestinationNode | undefined
  for (const origin of inOrder) {
    const fault = validateAnnouncedPrefix(prefix, origin, policy, ownerLookup)
    if (!fault) return { kind: 'extra', origin }
    if (origin !== policy.self) refused ??= { kind: 'extra', origin, fault }
  }
  return refused
}

function evaluateRoute(
  route: { prefix: Prefix; kind: SelectedRoute['kind']; record: NodeRecord },
  policy: RoutePolicy,
): SelectedRoute['outcome'] {
  const { prefix, kind, record } = route
  const fault = reasonToRefuseRoute(prefix, kind, policy)
  if (fault) return { refusal: fault }
  if (policy.isInsideAlienRoute(prefix)) return { refusal: 'local-network' }
  if (kind === 'extra' && policy.isInConnectedNetwork(prefix)) return { refusal: 'inside-network' }
  const hops = announcedNextHops(record.nextHops)
  const isTunnelled =
    (policy.hasTunnel && record.tunnel) || (policy.hasEncryption && record.wireguard)
  const hop =
    hops.find(({ address }) => address.family === prefix.family) ??
    // A tunnel can carry IPv4 over IPv6 and vice versa, so tunnelled traffic may use a next hop of either family.
    hops.find(({ address }) => isTunnelled && !isLinkLocal(address))
  if (!hop) return { refusal: 'no-next-hop' }
  const isHostDown = policy.isGone(record.origin)
  const isTranslated = record.nat || record.paths?.publicAddresses.length
  // Refuse a next hop that is this host's own address. There are two exceptions:
  // - The node is down, so it gets an `unreachable` route anyway. This happens after this host is reinstalled.
  // - The node is behind another NAT, where it may have the same private address.
  if (!isHostDown && !isTranslated && policy.isOwnAddress(hop.address))
    return { refusal: 'same-address' }
  return { hop, isHostDown, record }
}

/**
 * Returns why the prefix must not be routed, or undefined if it may be. A prefix is refused if the policy does not
 * allow it, or if its route would divert addresses that this host uses.
 */
function reasonToRefuseRoute(
  prefix: Prefix,
  kind: SelectedRoute['kind'],
  policy: RoutePolicy,
): RouteRefusalReason | undefined {
  const { pools, accept } = policy
  switch (kind) {
    case 'claim': {
      if (
        !pools.some((pool) => isSubnetOfPool(pool, prefix)) &&
        !isPrefixOnAcceptList(prefix, accept)
      )
        return 'other-pool'
      return policy.wouldDivertOwnTraffic(prefix) ? 'own-address' : undefined
    }
    case 'kept':
      // This route leads to one container in another node's former subnet. We may own that subnet now, so the route
      // may lie inside our own subnet.
      if (!pools.some((pool) => contains(pool.prefix, prefix))) return 'other-pool'
      return policy.isOwnAddress(address(prefix.family, prefix.first)) ? 'own-address' : undefined
    case 'extra':
      if (!isPrefixOnAcceptList(prefix, accept)) return 'accept-list'
      return policy.wouldDivertOwnTraffic(prefix) ? 'own-address' : undefined
    default:
      return unreachable(kind)
  }
}

/**
 * Which changes the agent may make to the kernel's routes.
 * - `held`: it adds routes but removes none, because this node is not in sync with the cluster yet.
 * - `active`: it adds and removes routes.
 * - `purged`: it must remove all of its routes.
 */
export type RouteWritingMode = 'held' | 'active' | 'purged'

/**
 * The metric of the `unreachable` route for a whole pool, which rejects packets to unclaimed addresses. It is so high
 * that every other route to the pool takes precedence.
 */
const unreachablePoolMetric = 0xff00_0000
const reservedMetric = unreachablePoolMetric - 1

/**
 * The default metric of routes outside the pools. Such a prefix is usually a LAN, and this host may be plugged into it
 * at any time. The connected route must then win without the agent's help, and DHCP clients give it a metric of up to
 * about 3,000.
 */
const announcedLanMetric = 4_096

export function routeMetricFor(prefix: Prefix, { metric, pools }: CoreConfig): number {
  const isDefault = metric[4] === 0
  return isDefault && !pools.some((pool) => contains(pool.prefix, prefix))
    ? announcedLanMetric
    : metric[prefix.family]
}

export interface WantedFibDeps {
  readonly rib: Rib
  readonly host: HostInterfaces
  readonly paths: PathTable
}

export class WantedFib {
  mode: RouteWritingMode = 'held'
  /**
   * Parts of the address pools that a feature has reserved, for example for service addresses. They are routed to the
   * bridge, so that the host's own processes can reach them.
   */
  reservedPrefixes: readonly Prefix[] = []
  /**
   * True from startup until `reservedPrefixes` (such as the service address ranges) is first set. While true, the
   * agent keeps the routes that its previous run installed for reserved prefixes.
   */
  isAwaitingReserved = false
  readonly #config: CoreConfig
  readonly #deps: WantedFibDeps

  constructor(config: CoreConfig, deps: WantedFibDeps) {
    this.#config = config
    this.#deps = deps
  }

  keyOf = (prefix: Prefix): RouteKey => ({ prefix, metric: routeMetricFor(prefix, this.#config) })

  /**
   * The keys of the catch-all routes. Each address pool gets an `unreachable` route if `refusesUnclaimed` is set. Each
   * reserved prefix, such as a range of service addresses, gets a route to the bridge.
   */
  get catchAllKeys(): RouteKey[] {
    const { refusesUnclaimed, pools } = this.#config
    return [
      ...(refusesUnclaimed ? pools : []).map(({ prefix }) => ({
        prefix,
        metric: unreachablePoolMetric,
      })),
      ...this.reservedPrefixes.map((prefix) => ({ prefix, metric: reservedMetric })),
    ]
  }

  isCatchAll({ prefix, metric }: RouteKey): boolean {
    const isThis = (key: RouteKey) => key.metric === metric && key.prefix.text === prefix.text
    if (metric === reservedMetric && this.isAwaitingReserved) return true
    return metric >= reservedMetric && this.catchAllKeys.some(isThis)
  }

  /**
   * True if the route should exist. We want routes to other nodes' prefixes, temporary routes for testing a path, and
   * catch-all routes for the cluster's address ranges.
   */
  isWanted(key: RouteKey): boolean {
    if (this.isCatchAll(key)) return true
    const { rib, paths } = this.#deps
    const isThere = rib.get(key.prefix) !== undefined || paths.isTestRoute(key.prefix)
    return isThere && this.#hasConfiguredMetric(key)
  }

  routeFor = (key: RouteKey): WantedRoute | undefined => {
    const { rib, paths } = this.#deps
    if (this.mode === 'purged') return undefined
    if (this.isCatchAll(key))
      return key.metric === reservedMetric
        ? this.#routeToBridge(key)
        : { ...key, target: { type: 'unreachable' } }
    if (!this.#hasConfiguredMetric(key)) return undefined
    const outcome = rib.get(key.prefix)?.outcome
    if (!outcome || ('hop' in outcome && !outcome.isHostDown)) {
      const target = paths.routeTargetFor(key.prefix)
      return target && { ...key, target }
    }
    if ('refusal' in outcome) return undefined
    return 'onBridge' in outcome
      ? this.#routeToBridge(key)
      : { ...key, target: { type: 'unreachable' } }
  }

  #routeToBridge(key: RouteKey): WantedRoute | undefined {
    const bridge = this.#deps.host.linkNamed(this.#config.bridge)
    return bridge && { ...key, target: { type: 'on-link', ifindex: bridge.ifindex } }
  }

  /**
   * If the prefix's next hop is behind a router and no tunnel reaches it, returns that next hop and why there is no
   * tunnel. Otherwise returns undefined.
   */
  diagnoseOffLink = (prefix: Prefix): OffLinkNextHopDiagnosis | undefined => {
    const { rib, paths } = this.#deps
    const outcome = rib.get(prefix)?.outcome
    const path = paths.forPrefix(prefix)
    if (!path || !outcome || !('hop' in outcome) || path.current?.kind === 'direct')
      return undefined
    const nextHop = outcome.hop.address.text
    // The tunnel's remote endpoint is unusable if it lies inside the prefix that we route through the tunnel:
    // encapsulated packets would loop back into the tunnel. Report this case as `no-address`.
    if (path.current && containsAddress(prefix, path.current.far))
      return { nextHop, lack: 'no-address' }
    const found = diagnoseOffLinkNextHop(path, paths.ownUnderlay)
    return found && { nextHop, ...found }
  }

  /**
   * True if the existing kernel route should be left alone for now, because the path is not chosen yet or the tunnel
   * device is not up yet.
   */
  isAwaitingPath({ prefix }: RouteKey): boolean {
    const { paths } = this.#deps
    const path = paths.forPrefix(prefix)
    if (this.mode === 'purged' || !path) return false
    const lacksDevice = path.current?.kind === 'vxlan' && !paths.tunnelDevice?.up
    return path.isUndecided || (lacksDevice && path.tunnelReason !== 'behind-router')
  }

  /** True if the route has the currently configured metric, rather than one left over from earlier settings. */
  #hasConfiguredMetric({ prefix, metric }: RouteKey): boolean {
    return metric === routeMetricFor(prefix, this.#config)
  }
}
