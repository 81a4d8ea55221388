/**
 * Computes the fewest changes that give the kernel a wanted route. Never touches an alien route, that is, a route of
 * another program.
 */

import { isDeepEqual } from '../step/equal.ts'
import { unreachable } from '../step/invariant.ts'
import type { FibView } from './fib-view.ts'
import type { KernelRoute, RouteChange, RouteKey, RouteTarget } from './route.ts'

export interface WantedRoute extends RouteKey {
  readonly target: RouteTarget
}

export interface ReconcileOptions {
  /** Whether our outdated routes may be removed. Removals are `held` until the node is in sync with the cluster. */
  readonly removals: 'allowed' | 'held'
}

/** Returns the changes that reconcile one route key. If `wanted` is undefined, our route is removed. */
export function reconcileRoute(
  key: RouteKey,
  wanted: WantedRoute | undefined,
  fib: FibView,
  options: ReconcileOptions,
): RouteChange[] {
  const owned = fib.ownedRoute(key)
  const changes: RouteChange[] = []
  if (owned && !(wanted && isSameRouteTarget(owned.target, wanted.target))) {
    if (options.removals === 'held') return []
    // Remove the old route first, because the kernel refuses a second route with the same prefix and metric.
    changes.push(...changesToRemoveRoute(owned))
  } else if (owned) {
    return []
  }
  if (wanted && !fib.findAlienRoute(key)) {
    changes.push({
      type: 'add',
      key: { prefix: key.prefix, metric: key.metric },
      target: wanted.target,
    })
  }
  return changes
}

/**
 * Extends `changes` with a temporary route that carries the traffic while the real route is removed and re-added. The
 * temporary route has the next higher metric.
 */
export function makeBeforeBreak(
  changes: RouteChange[],
  oldTarget: RouteTarget | undefined,
): RouteChange[] {
  const add = changes.at(-1)
  if (add?.type !== 'add' || !oldTarget) return changes
  const targets = [oldTarget, add.target]
  // Add a temporary backup route during the replacement if the old route probably still carries traffic. We assume so
  // if either route has a tunnel or an MTU. A plain route is replaced only after its next hop has moved, so it already
  // carries nothing.
  const carriesTraffic =
    targets.every(({ type }) => type === 'via' || type === 'tunnel') &&
    targets.some((target) => target.type === 'tunnel' || 'mtu' in target)
  // Always add a temporary backup route while switching to or from an encrypted route. Without it, packets would
  // briefly take the default route in plaintext.
  const involvesEncryption = targets.some(({ type }) => type === 'encrypted')
  if (!(carriesTraffic || involvesEncryption) || add.key.metric === 0xffff_ffff) return changes
  const key = { ...add.key, metric: add.key.metric + 1 }
  return [{ ...add, key }, ...changes, { type: 'remove', key }]
}

/**
 * Returns the changes that remove one of our routes. For IPv6 they name the next hop, because the kernel may have
 * merged our route with another program's, whose next hops must stay.
 */
function changesToRemoveRoute({ prefix, metric, target }: KernelRoute): RouteChange[] {
  const key = { prefix, metric }
  const hops =
    target.type === 'via' ? [target.nextHop] : target.type === 'other' ? target.nextHops : []
  if (prefix.family === 4 || !hops || hops.length === 0) return [{ type: 'remove', key }]
  return hops.map((nextHop) => ({ type: 'remove', key, nextHop }))
}

export function isSameRouteTarget(a: RouteTarget, b: RouteTarget): boolean {
  switch (a.type) {
    case 'via':
      return (
        b.type === 'via' &&
        a.nextHop.text === b.nextHop.text &&
        a.ifindex === b.ifindex &&
        a.mtu === b.mtu
      )
    case 'unreachable':
      return b.type === 'unreachable'
    case 'on-link':
      return b.type === 'on-link' && a.ifindex === b.ifindex
    case 'tunnel':
      return (
        b.type === 'tunnel' &&
        a.ifindex === b.ifindex &&
        a.mtu === b.mtu &&
        [a.near, a.far, a.source].every(
          (address, place) => address?.text === [b.near, b.far, b.source][place]?.text,
        )
      )
    case 'encrypted':
      return isDeepEqual(a, b)
    case 'other':
      return false
    default:
      return unreachable(a)
  }
}
