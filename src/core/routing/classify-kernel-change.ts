/** Classifies a change of the kernel by how it can affect the cached kernel state. */

import { isLinkLocal } from '../ip/address.ts'
import type { HostAddress, KernelChange, Link } from '../kernel/route.ts'
import { isDeepEqual } from '../step/equal.ts'
import type { CacheInvalidationCause } from './kernel-cache-invalidator.ts'

export interface KernelEventFilter {
  link(ifindex: number): Link | undefined
  /** True for the container bridge, and for links that carry next hops or other programs' routes. */
  isLinkRelevant(link: Link): boolean
  /** True if some next hop is not directly reachable on any interface. A new interface might make it reachable. */
  hasOffLinkNextHop(): boolean
  /** True if a write of one of our routes has failed, or if another program has a route that may be in the way. */
  hasObstacle(): boolean
}

export function classifyKernelChange(
  change: KernelChange,
  relevanceChecks: KernelEventFilter,
): CacheInvalidationCause[] {
  switch (change.type) {
    case 'route-added':
    case 'route-removed':
      return [change.route.owned ? 'owned-route' : 'alien-route']
    case 'foreign-routes-changed':
    case 'nexthop-objects-changed':
      return relevanceChecks.hasObstacle() ? [change.type, 'obstacle-may-be-gone'] : [change.type]
    case 'link-changed':
      return classifyLinkChange(change.link, relevanceChecks)
    case 'link-removed': {
      const link = relevanceChecks.link(change.ifindex)
      return link && relevanceChecks.isLinkRelevant(link) ? ['link-went'] : []
    }
    case 'address-added':
      return canAddressAffectRouting(change.address, relevanceChecks) ? ['address-came'] : []
    case 'address-removed':
      return canAddressAffectRouting(change.address, relevanceChecks) ? ['address-went'] : []
    default:
      return [change.type]
  }
}

/**
 * True if the address can affect routing. Link-local addresses count only on relevant interfaces, because every
 * container's veth has one.
 */
export function canAddressAffectRouting(
  { address, ifindex }: HostAddress,
  relevanceChecks: KernelEventFilter,
): boolean {
  const link = relevanceChecks.link(ifindex)
  return !isLinkLocal(address) || (link !== undefined && relevanceChecks.isLinkRelevant(link))
}

/**
 * Returns the reasons why a change to a network interface makes cached kernel state stale. Most interfaces belong to
 * containers and are ignored. An interface matters only if routes or next hops use it, or might come to use it.
 */
function classifyLinkChange(
  link: Link,
  relevanceChecks: KernelEventFilter,
): CacheInvalidationCause[] {
  const before = relevanceChecks.link(link.ifindex)
  if (isDeepEqual(before, link)) return []
  // Treat any change to a known interface as if the interface had gone down (`link-went`), so that the routes are read
  // again. It may have gone down and back up unnoticed, which deletes its IPv4 routes.
  if (relevanceChecks.isLinkRelevant(link)) return [before ? 'link-went' : 'link-came']
  return link.up && relevanceChecks.hasOffLinkNextHop() ? ['link-came'] : []
}
