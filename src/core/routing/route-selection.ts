/** Selects the route to one prefix: the node that it leads to and the next hop, or the reason to refuse it. */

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
import { contains, type Prefix } from '../ip/prefix.ts'
import { type AnnouncedNextHop, announcedNextHops } from '../paths/next-hop-cache.ts'
import type { NodeId, NodeRecord, UnderlayInfo } from '../records/record.ts'
import { sortedIndexOf } from '../records/sorted-node-ids.ts'
import { unreachable } from '../step/invariant.ts'

/** True if routing policy allows the route, whether or not it has a usable next hop. */
export const isRoutePermitted = (selected: SelectedRoute | undefined): boolean =>
  selected !== undefined &&
  !('refusal' in selected.outcome && selected.outcome.refusal !== 'no-next-hop')

/** Nothing limits the number of these routes: each node can add 64. */
export const isRefusedAnnouncement = (selected: SelectedRoute): boolean =>
  selected.kind === 'extra' && !isRoutePermitted(selected)

/** False if the route is refused because of the records and the settings alone. */
export const dependsOnHost = ({ outcome }: SelectedRoute): boolean =>
  !('refusal' in outcome && (outcome.by !== undefined || outcome.refusal === 'accept-list'))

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
    ? refusalFor(fault, announced)
    : evaluateRoute({ prefix, kind, record }, policy)
  return { prefix, kind, origin, name: record.name, outcome }
}

/** One broad prefix can be the reason for thousands of refusals, which then share one object. */
const lastRefusals = new WeakMap<Prefix, { refusal: RouteRefusalReason; by: string }>()

function refusalFor(
  fault: ReasonToRejectAnnouncedPrefix,
  announced: PrefixRoutingInfo,
): SelectedRoute['outcome'] {
  const by = formatPrefixOwner(fault, (node) => announced.record(node)?.name)
  const last = lastRefusals.get(fault.of)
  const outcome = last?.by === by && last.refusal === fault.why ? last : { refusal: fault.why, by }
  lastRefusals.set(fault.of, outcome)
  return outcome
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
  // A refusal also holds for every higher id, except that of the subnet's holder. So only four nodes can win: this
  // one, the lowest living one, the lowest of all, and the holder.
  const inOrder = [
    policy.self,
    announcers.find((node) => node !== policy.self && !policy.isGone(node)),
    announcers.find((node) => node !== policy.self),
    ownerLookup.holder(prefix)?.origin,
  ]
  let refused: DestinationNode | undefined
  for (const origin of new Set(inOrder)) {
    if (!origin || announcers[sortedIndexOf(origin, announcers)] !== origin) continue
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
