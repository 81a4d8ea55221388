/** Decides which assumptions about the kernel a change makes stale, and when to check them. */

import { isLinkLocal } from '../ip/address.ts'
import type { HostAddress, KernelChange, Link } from '../kernel/route.ts'
import type { Context } from '../step/context.ts'
import { isEqual } from '../step/equal.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'

/** An assumption about the kernel. One request checks each. */
export type Belief =
  | 'fib'
  /** The link that leads to each next hop. Checked by looking up all of them. */
  | 'next-hops'
  /** That the kernel uses our routes. Checked by looking up an address in each. */
  | 'usage'
  /** The same for the routes that are marked, because they or routes inside them are new. */
  | 'marked-usage'
  | 'uplink'
  | 'forwarding'

/** A kernel change, by its effect on the assumptions. */
export type Cause =
  | Exclude<KernelChange['type'], `route-${string}` | `link-${string}` | `address-${string}`>
  /** An owned route. The notification itself is enough to reconcile it. */
  | 'owned-route'
  /** Another program's route inside a pool, or one that blocks ours. */
  | 'alien-route'
  /** A link with next hops, the bridge or alien routes on it, or one that may lead to a missing next hop. */
  | 'link-came'
  | 'link-went'
  | 'address-came'
  | 'address-went'
  /** The obstacle in a route's way may have disappeared without a notification. */
  | 'obstacle-may-be-gone'
  /** This agent's own writes succeeded. */
  | 'written'
  | 'dumped'
  /** A route needs no write, but must be checked: one from an earlier run, or one to this host's own prefix. */
  | 'route-found'
  /** The routes use other interfaces. */
  | 'next-hop-moved'
  /** The kernel does not use a route that should exist. */
  | 'route-missing'
  /** Notifications were lost, or the operator asks for a check. */
  | 'unknown'

/**
 * Removals lead to a dump, because the kernel silently removes dependent routes: a link's IPv4 routes, also when the
 * interface loses its last address, and the routes that use a nexthop object. `causes.ts` assigns changes to causes.
 * The monitor subscribes to everything listed here.
 */
export const staleBeliefs: Readonly<Record<Cause, readonly Belief[]>> = {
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

/** Changes within this time lead to one check. */
const coalesceMs = 50
/**
 * Minimum time between two checks of one assumption. The longer one applies after more than `calmChangesMax` changes.
 */
const spacingMs = { calm: 400, churn: 1_000 }
const calmChangesMax = 16

interface StaleBelief {
  changes: number
  since: Millis
}

export class Staleness {
  readonly #context: Context
  readonly #timer: Timer
  readonly #standing = new Map<Belief, StaleBelief>()
  readonly #askedAt = new Map<Belief, Millis>()

  constructor(context: Context) {
    this.#context = context
    this.#timer = context.timer('staleness', () => context.wake('kernel', 'host', 'paths'))
  }

  /** Marks everything that depends on this cause as stale. `changes`: how many changes of this kind there were. */
  raise(cause: Cause, changes = 1): void {
    for (const belief of staleBeliefs[cause]) {
      const stale = this.#standing.get(belief)
      if (stale) stale.changes += changes
      else this.#standing.set(belief, { changes, since: this.#context.now })
    }
    this.#schedule()
  }

  /** Returns the assumptions to check now, and marks them as checked. */
  take(): Belief[] {
    const { now } = this.#context
    const due = [...this.#standing.keys()].filter((belief) => this.#dueAt(belief) <= now).sort()
    for (const belief of due) this.settle(belief)
    return due
  }

  /** Called when something is checked for another reason. */
  settle(belief: Belief): void {
    this.#standing.delete(belief)
    this.#askedAt.set(belief, this.#context.now)
    this.#schedule()
  }

  #schedule(): void {
    let next = Number.POSITIVE_INFINITY
    for (const belief of this.#standing.keys()) next = Math.min(next, this.#dueAt(belief))
    this.#timer.dueAt(next)
  }

  #dueAt(belief: Belief): Millis {
    const stale = this.#standing.get(belief)
    if (!stale) return Number.POSITIVE_INFINITY
    const spacing = stale.changes > calmChangesMax ? spacingMs.churn : spacingMs.calm
    const askedAt = this.#askedAt.get(belief) ?? Number.NEGATIVE_INFINITY
    return Math.max(stale.since + coalesceMs, askedAt + spacing)
  }
}

export interface Situation {
  link(ifindex: number): Link | undefined
  /** True if next hops, the container bridge or alien routes are on it. */
  matters(link: Link): boolean
  /** True if a next hop is on no link, so that a new one may lead to it. */
  seeksLinks(): boolean
  /** True if a route was refused or is blocked. */
  anyObstacle(): boolean
}

export function causesOf(change: KernelChange, situation: Situation): Cause[] {
  switch (change.type) {
    case 'route-added':
    case 'route-removed':
      return [change.route.owned ? 'owned-route' : 'alien-route']
    case 'foreign-routes-changed':
    case 'nexthop-objects-changed':
      return situation.anyObstacle() ? [change.type, 'obstacle-may-be-gone'] : [change.type]
    case 'link-changed':
      return causesOfLink(change.link, situation)
    case 'link-removed': {
      const link = situation.link(change.ifindex)
      return link && situation.matters(link) ? ['link-went'] : []
    }
    case 'address-added':
      return concerns(change.address, situation) ? ['address-came'] : []
    case 'address-removed':
      return concerns(change.address, situation) ? ['address-went'] : []
    default:
      return [change.type]
  }
}

/** Every container's link has a link-local address. Most of them do not matter here. */
export function concerns({ address, ifindex }: HostAddress, situation: Situation): boolean {
  const link = situation.link(ifindex)
  return !isLinkLocal(address) || (link !== undefined && situation.matters(link))
}

/** Most links belong to containers. They matter only if next hops or routes are on them, or may be. */
function causesOfLink(link: Link, situation: Situation): Cause[] {
  const before = situation.link(link.ifindex)
  if (isEqual(before, link)) return []
  // A link that went down has lost its IPv4 routes, even if it is up again.
  if (situation.matters(link)) return [before ? 'link-went' : 'link-came']
  return link.up && situation.seeksLinks() ? ['link-came'] : []
}
