/** Explains why this host installs no route to a prefix. */

import { unreachable } from '../step/invariant.ts'

/** Why this host does not install a route that another node announces. */
export type RouteRefusalReason =
  /** The prefix is too broad, or outside the ranges that this host's `accept` setting allows. */
  | 'accept-list'
  /** The claimed subnet is outside this node's pools, or its prefix length differs from that of the pool's subnets. */
  | 'other-pool'
  /** The route would capture this host's own addresses or next hops. */
  | 'own-address'
  /**
   * The announced next hop is one of this host's own addresses, probably because this host has replaced the announcing
   * host.
   */
  | 'same-address'
  /** Our route would take traffic away from another program's route inside an address pool. */
  | 'local-network'
  /** The announcing host advertises no address of this family to route through. */
  | 'no-next-hop'
  /** The prefix lies inside another node's subnet, so a route would divert some of that node's traffic. */
  | 'inside-subnet'
  /** The prefix is inside one of the cluster's address pools, but outside the subnet of the node that announces it. */
  | 'inside-pool'
  | 'inside-extra'
  /**
   * The prefix lies inside a network that this host is directly connected to, so a route would divert local traffic.
   */
  | 'inside-network'
  /** This host has reached its limit on the number of routes to prefixes that other nodes announce. */
  | 'no-room'

export function describeRouteRefusal(reason: RouteRefusalReason, conflictsWith = ''): string {
  switch (reason) {
    case 'accept-list':
      return 'it is not on the accept list'
    case 'other-pool':
      return "it is not a subnet of this node's pool"
    case 'own-address':
      return conflictsWith
        ? `it overlaps a network of this host: ${conflictsWith}`
        : "it would take this host's own addresses or next hops"
    case 'same-address':
      return "its node has this host's address"
    case 'local-network':
      return `it lies in a network of this host${conflictsWith && `: ${conflictsWith}`}`
    case 'no-next-hop':
      return 'its node announces no next hop of this family'
    case 'inside-subnet':
      return `it would take a part of subnet ${conflictsWith}`
    case 'inside-pool':
      return `it lies in pool ${conflictsWith}, and not in the subnet of its node`
    case 'inside-extra':
      return `it would take a part of ${conflictsWith}, which takes precedence`
    case 'inside-network':
      return "it would take a part of a network of this host's interfaces"
    case 'no-room':
      return 'routes lead to as many announced prefixes as routesMax allows'
    default:
      return unreachable(reason)
  }
}
