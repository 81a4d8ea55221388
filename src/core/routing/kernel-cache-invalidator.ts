/** Decides which cached kernel state each kind of change invalidates, and when to read that state again. */

import type { KernelChange } from '../kernel/route.ts'
import type { AgentContext } from '../step/agent-context.ts'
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
