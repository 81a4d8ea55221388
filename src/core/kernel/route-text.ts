/** Writes a route as `ip route` prints it. */

import { unreachable } from '../step/invariant.ts'
import { type KernelRoute, type RouteTarget, tunnelTtl } from './route.ts'

export function formatIpRoute(
  { prefix, target, metric, otherTable }: KernelRoute,
  interfaceNameOf: (ifindex: number) => string,
): string {
  const to = formatRouteTarget(target, interfaceNameOf)
  const words = rejectingRouteTypes.has(to) ? [to, prefix.text] : [prefix.text, to]
  if (otherTable !== undefined) words.push(`table ${otherTable}`)
  if (metric !== 0) words.push(`metric ${metric}`)
  if ('mtu' in target) words.push(`mtu lock ${target.mtu}`)
  return words.filter((word) => word !== '').join(' ')
}

const rejectingRouteTypes: ReadonlySet<string> = new Set([
  'blackhole',
  'unreachable',
  'prohibit',
  'throw',
])

function formatTunnelTarget(
  { id, near, far, source }: Extract<RouteTarget, { type: 'tunnel' }>,
  link: string,
): string {
  const ends = `id ${id} src ${near.text} dst ${far.text}`
  const encapsulation =
    far.family === 4
      ? `encap ip ${ends} ttl ${tunnelTtl}`
      : `encap ip6 ${ends} hoplimit ${tunnelTtl} csum`
  return `${encapsulation} dev ${link}${source ? ` src ${source.text}` : ''}`
}

function formatRouteTarget(target: RouteTarget, nameOf: (ifindex: number) => string): string {
  switch (target.type) {
    case 'via':
      return `via ${target.nextHop.text} dev ${nameOf(target.ifindex)}`
    case 'unreachable':
      return 'unreachable'
    case 'on-link':
      return `dev ${nameOf(target.ifindex)}`
    case 'encrypted':
      return `dev ${nameOf(target.ifindex)}${target.source ? ` src ${target.source.text}` : ''}`
    case 'tunnel':
      return formatTunnelTarget(target, nameOf(target.ifindex))
    case 'other':
      return target.ifindex === undefined
        ? target.text
        : `${target.text} dev ${nameOf(target.ifindex)}`.trim()
    default:
      return unreachable(target)
  }
}
