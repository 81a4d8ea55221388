/** Reads the routes of all tables with `ip` or, if that is missing, from /proc. */

import { parseAddress } from '../../core/ip/address.ts'
import { type Prefix, parsePrefix, prefix, singleAddressPrefix } from '../../core/ip/prefix.ts'
import { readProgramOutput, tryReadText } from './fact.ts'

export interface RouteOnHost {
  readonly prefix: Prefix
  /** The name of the outgoing interface. Empty if the route rejects packets. */
  readonly link: string
  /** The destination is directly on the link, without a gateway. */
  readonly isOnLink: boolean
  /** The route protocol number. Undefined for routes read from /proc. */
  readonly protocol: number | undefined
  readonly metric: number
}

export interface RoutesOnHost {
  readonly routes: readonly RouteOnHost[]
  /** True if the routes include their protocol numbers, by which starling's routes are told apart from others. */
  readonly isWhole: boolean
}

export async function readRoutes(): Promise<RoutesOnHost> {
  // -N prints route protocols as numbers. Their names come from a configuration file, so they can differ between hosts.
  const show = (family: string) =>
    readProgramOutput('ip', '-N', '-j', family, 'route', 'show', 'table', 'all')
  const [v4, v6] = await Promise.all([show('-4'), show('-6')])
  return v4.isKnown && v6.isKnown
    ? { routes: [...parseIpRoutes(v4.value, 4), ...parseIpRoutes(v6.value, 6)], isWhole: true }
    : {
        routes: [...(await readIpv4RoutesFromProc()), ...(await readIpv6RoutesFromProc())],
        isWhole: false,
      }
}

/** Types of routes for the host's own addresses, broadcast and multicast. */
const localRouteTypes: ReadonlySet<string> = new Set(['local', 'broadcast', 'multicast', 'anycast'])

export function parseIpRoutes(text: string, family: 4 | 6): RouteOnHost[] {
  // Rename a tunnel's `dst` key before parsing. iproute2 6.1 prints the tunnel's remote endpoint as a second `dst`,
  // which would overwrite the route's destination.
  const plain = text.replaceAll(/("encap":"ip6?"[^{}]*?)"dst":/g, '$1"far":')
  const shown = JSON.parse(plain.trim() || '[]') as {
    dst?: string
    type?: string
    dev?: string
    gateway?: string
    protocol?: string
    metric?: number
    nexthops?: { dev?: string; gateway?: string }[]
  }[]
  return shown.flatMap((route) => {
    // Skip local, broadcast, anycast and multicast routes. With `-N`, some versions of `ip` print those types as the
    // numbers 2 to 5.
    if (localRouteTypes.has(route.type ?? '') || ['2', '3', '4', '5'].includes(route.type ?? ''))
      return []
    const destination = parseDestination(route.dst ?? '', family)
    if (!destination) return []
    const hop = route.nexthops?.[0] ?? route
    return [
      {
        prefix: destination,
        link: hop.dev ?? '',
        isOnLink: !hop.gateway,
        protocol: Number(route.protocol ?? 0),
        metric: route.metric ?? 0,
      },
    ]
  })
}

function parseDestination(text: string, family: 4 | 6): Prefix | undefined {
  if (text === 'default') return prefix(family, 0n, 0)
  const single = parseAddress(text)
  return single ? singleAddressPrefix(single) : parsePrefix(text)
}

const upFlag = 0x1
const gatewayFlag = 0x2
const rejectFlag = 0x200

async function readIpv4RoutesFromProc(): Promise<RouteOnHost[]> {
  return (await readRows('/proc/net/route')).slice(1).flatMap((fields) => {
    const [link = '', destination = '', , flagText = '', , , metric, mask = ''] = fields
    const flags = Number.parseInt(flagText, 16)
    if (!(flags & upFlag)) return []
    const length = [...parseLittleEndianHex(mask).toString(2)].filter((bit) => bit === '1').length
    return [
      {
        prefix: prefix(4, parseLittleEndianHex(destination), length),
        link: flags & rejectFlag ? '' : link,
        isOnLink: !(flags & gatewayFlag),
        protocol: undefined,
        metric: Number(metric),
      },
    ]
  })
}

async function readIpv6RoutesFromProc(): Promise<RouteOnHost[]> {
  return (await readRows('/proc/net/ipv6_route')).flatMap((fields) => {
    const [first = '', length = '', , , , metric = '', , , flagText = '', link = ''] = fields
    const flags = Number.parseInt(flagText, 16)
    // Skip routes that are down. Also skip routes via `lo` that do not reject packets: they are for the host's own
    // addresses.
    if (!(flags & upFlag) || (link === 'lo' && !(flags & rejectFlag))) return []
    return [
      {
        prefix: prefix(6, BigInt(`0x${first}`), Number.parseInt(length, 16)),
        link: flags & rejectFlag ? '' : link,
        isOnLink: !(flags & gatewayFlag),
        protocol: undefined,
        metric: Number.parseInt(metric, 16),
      },
    ]
  })
}

async function readRows(path: string): Promise<string[][]> {
  const lines = (await tryReadText(path))?.split('\n').filter((line) => line !== '') ?? []
  return lines.map((line) => line.trim().split(/\s+/))
}

/** The kernel prints IPv4 addresses in the host's byte order. All supported architectures are little-endian. */
const parseLittleEndianHex = (hex: string): bigint =>
  BigInt(`0x${(hex.match(/../g) ?? []).reverse().join('') || '0'}`)
