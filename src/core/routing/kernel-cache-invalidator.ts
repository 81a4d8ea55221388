/** Decides which cached kernel state a change invalidates, and when to read that state again. */

import { isLinkLocal } from '../ip/address.ts'
import type { HostAddress, KernelChange, Link } from '../kernel/route.ts'
import type { AgentContext } from '../step/agent-context.ts'
import { isDeepEqual } from '../step/equal.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'

/** A piece of cached kernel state, which can be refreshed with one request. */
export type KernelCacheName =
  | 'fib'
  /** The interface that leads to each next hop. Refreshed by a route lookup for every next hop. */
  | 'next-hops'
  /** The results of route lookups, which show whether the kernel really uses our routes. */
  | 'usage'
  /** The results of route lookups for only those prefixes that a new route may have affected. */
  | 'marked-usage'
  | 'uplink'
  | 'forwarding'

/** Classifies a kernel change by the cached state that it invalidates. */
export type CacheInvalidationCause =
  | Exclude<KernelChange['type'], `route-${string}` | `link-${string}` | `address-${string}`>
  /**
   * One of our routes changed. No route dump is needed, because the notification has enough information to reconcile
   * the route.
   */
  | 'owned-route'
  /**
   * Another program's route was added or removed. It either lies inside an address pool or blocks one of our routes.
   */
  | 'alien-route'
  /**
   * A relevant interface appeared. An interface is relevant if it is the bridge, carries routes or next hops, or might
   * make an unreachable next hop reachable.
   */
  | 'link-came'
  | 'link-went'
  | 'address-came'
  | 'address-went'
  /**
   * One of our routes could not be installed, and the obstacle may now be gone. The kernel does not always send a
   * notification when an obstacle disappears.
   */
  | 'obstacle-may-be-gone'
  /** This agent has added or removed routes in the kernel. */
  | 'written'
  | 'dumped'
  /** The agent found a route that it did not write, such as one left by an earlier run, and must check it. */
  | 'route-found'
  /** The set of interfaces that lead to next hops has changed. */
  | 'next-hop-moved'
  /** A route lookup suggests that one of our routes is missing from the kernel. */
  | 'route-missing'
  /**
   * Anything may have changed: netlink notifications were lost, or the operator asked the agent to recheck the
   * kernel's state.
   */
  | 'unknown'

/**
 * The caches to invalidate for each kind of kernel change, as returned by `classifyKernelChange`.
 *
 * Removing a link, an address or a nexthop object invalidates the cached routes (`fib`), because the kernel drops the
 * dependent routes without a notification.
 */
export const cachesInvalidatedBy: Readonly<
  Record<CacheInvalidationCause, readonly KernelCacheName[]>
> = {
  'owned-route': ['usage'],
  'alien-route': ['next-hops', 'usage'],
  'port-left': [],
  'foreign-routes-changed': ['next-hops', 'usage', 'uplink'],
  'rules-changed': ['fib', 'next-hops', 'usage', 'uplink'],
  'nexthop-objects-changed': ['next-hops', 'usage'],
  'obstacle-may-be-gone': ['fib'],
  'forwarding-changed': ['forwarding'],
  'link-came': ['next-hops', 'usage', 'uplink', 'forwarding'],
  'link-went': ['fib', 'next-hops', 'usage', 'uplink', 'forwarding'],
  'address-came': ['next-hops', 'usage', 'uplink'],
  'address-went': ['fib', 'next-hops', 'usage', 'uplink'],
  written: ['marked-usage'],
  dumped: ['usage'],
  'route-found': ['marked-usage'],
  'next-hop-moved': ['forwarding'],
  'route-missing': ['fib'],
  unknown: ['fib', 'next-hops', 'usage', 'uplink', 'forwarding'],
}

/** Kernel changes that arrive within this interval trigger only one refresh of the cached kernel state. */
const coalesceMs = 50
/**
 * The minimum interval between two refreshes of cached kernel state. Normally `calm` applies. `churn` applies if the
 * cache is more than `calmChangesMax` changes behind the kernel.
 */
const refreshIntervalMsMin = { calm: 400, churn: 1_000 }
const calmChangesMax = 16

interface StaleCache {
  changes: number
  since: Millis
}

export class KernelCacheInvalidator {
  readonly #context: AgentContext
  readonly #timer: Timer
  readonly #stale = new Map<KernelCacheName, StaleCache>()
  readonly #refreshedAt = new Map<KernelCacheName, Millis>()

  constructor(context: AgentContext) {
    this.#context = context
    this.#timer = context.createTimer('staleness', () => context.wake('routing', 'host', 'paths'))
  }

  /**
   * Marks all cached state that depends on `cause` as stale. `changes` is the number of kernel changes with that cause.
   */
  invalidate(cause: CacheInvalidationCause, changes = 1): void {
    for (const cache of cachesInvalidatedBy[cause]) {
      const stale = this.#stale.get(cache)
      if (stale) stale.changes += changes
      else this.#stale.set(cache, { changes, since: this.#context.now })
    }
    this.#schedule()
  }

  /** Returns the caches that are due for a refresh, and marks them as fresh. */
  takeDueCaches(): KernelCacheName[] {
    const { now } = this.#context
    const due = [...this.#stale.keys()].filter((cache) => this.#dueAt(cache) <= now).sort()
    for (const cache of due) this.markFresh(cache)
    return due
  }

  /**
   * Records that the cache is up to date, and cancels its pending refresh. Also called after refreshes that this class
   * did not schedule.
   */
  markFresh(cache: KernelCacheName): void {
    this.#stale.delete(cache)
    this.#refreshedAt.set(cache, this.#context.now)
    this.#schedule()
  }

  #schedule(): void {
    let next = Number.POSITIVE_INFINITY
    for (const cache of this.#stale.keys()) next = Math.min(next, this.#dueAt(cache))
    this.#timer.dueAt(next)
  }

  #dueAt(cache: KernelCacheName): Millis {
    const stale = this.#stale.get(cache)
    if (!stale) return Number.POSITIVE_INFINITY
    const spacing =
      stale.changes > calmChangesMax ? refreshIntervalMsMin.churn : refreshIntervalMsMin.calm
    const askedAt = this.#refreshedAt.get(cache) ?? Number.NEGATIVE_INFINITY
    return Math.max(stale.since + coalesceMs, askedAt + spacing)
  }
}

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
