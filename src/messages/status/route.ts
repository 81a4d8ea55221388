/** Describes routes in the notation of `ip route`. */

import { describePath } from '../../core/text/path.ts'
import type * as api from '../../wire/proto/starling.ts'

export function formatRouteTarget({ type, nextHop, interface: link }: api.RouteTargetInfo): string {
  const deviceText = link === '' ? '' : `dev ${link}`
  if (type === 'tunnel') return `wrapped to ${nextHop} ${deviceText}`.trimEnd()
  if (type === 'via') return `via ${nextHop} ${deviceText}`.trimEnd()
  return type === 'unreachable' ? type : deviceText || 'other'
}

/** Describes the desired route, including why it uses a tunnel. Empty if no route is desired. */
export function formatWantedRoute({ wanted, wrapped, path }: api.RouteInfo): string {
  if (!wanted) return ''
  if (wanted.type === 'encrypted' && path) return describePath(path)
  // Omit the interface name for a tunnel route, because all tunnels share one interface.
  return wrapped && wanted.type === 'tunnel'
    ? describePath({ endpoint: wanted.nextHop, wrapped })
    : formatRouteTarget(wanted)
}

/** Formats a kernel route. Another program's route is marked: `alien: via 10.0.1.72 dev eth0 metric 20`. */
export const formatKernelRoute = ({ target, owned, metric }: api.KernelRouteInfo): string =>
  owned ? formatRouteTarget(target) : `alien: ${formatRouteTarget(target)} metric ${metric}`

export const formatRouteState = (state: string): string => stateTexts.get(state) ?? state

const stateTexts: ReadonlyMap<string, string> = new Map([
  ['installed', 'in kernel'],
  ['alien', 'alien in the way'],
  ['not-on-link', 'not on-link'],
  ['dead', 'link down'],
])

/** Formats a route lookup, such as `takes 172.16.4.0/22 via 10.0.1.72 dev eth0 (ours); 10.0.1.72 answers on eth0`. */
export function formatRouteLookup(kernel: api.RouteLookupInfo, address: string): string {
  const { route, owned, down, error, nextHop, neighbour } = kernel
  if (error !== '') return `has no route to it: ${[route, error].filter(Boolean).join(', ')}`
  const neighbourText = neighbourTexts.get(neighbour)
  const neighbourSuffix =
    neighbourText === undefined
      ? ''
      : `; ${nextHop || address} ${neighbourText} on ${kernel.interface}`
  return `takes ${route}${owned ? ' (ours)' : ''}${down ? ', whose link is down' : ''}${neighbourSuffix}`
}

const neighbourTexts: ReadonlyMap<string, string> = new Map([
  ['answers', 'answers'],
  ['stale', 'answered some time ago'],
  ['silent', 'does not answer'],
])
