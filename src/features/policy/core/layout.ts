/** Everything that the rules of one host follow from. */

import type { BridgePort } from '../../../core/addresses/lease.ts'
import { type Address, type Family, parseAddress } from '../../../core/ip/address.ts'
import type { Prefix } from '../../../core/ip/prefix.ts'
import type { NodeGateway } from './gateways.ts'
import type { Group } from './groups.ts'
import type { Attached, Isolation } from './isolation.ts'

export interface Layout {
  readonly mode: 'projects' | 'policies'
  readonly bridge: string
  readonly uplink: string
  readonly pools: readonly Prefix[]
  /** The subnets that this host claims. */
  readonly subnets: readonly Prefix[]
  readonly containers: readonly Container[]
  readonly groups: readonly Group[]
  /** Empty unless a container admits callers by their addresses. */
  readonly gateways: readonly NodeGateway[]
  /** Ports of the bridge that lead to no container. */
  readonly trusted: readonly string[]
  /** The subnets of other hosts. Empty unless a container has side addresses. */
  readonly remote: readonly Prefix[]
  /** The parts of the pools whose addresses this host translates. Empty unless a container has side addresses. */
  readonly reserved: readonly Prefix[]
  /** This host's own addresses in the pools. */
  readonly hostAddresses: readonly Address[]
}

export interface Container extends Isolation {
  readonly addresses: readonly Address[]
  /** Without one, the container is cut off, unless it is expected. */
  readonly port: BridgePort | undefined
  /** Set until its port is found, if it may call anybody. Meanwhile it may do so from any new port. */
  readonly expectedMac?: string
  /** Other hosts may still take it for an earlier holder of its address, so it exchanges no packets with their containers. */
  readonly isHeld: boolean
  /** Its addresses on the host's other bridges, and its ports there. */
  readonly side: { readonly addresses: readonly Address[]; readonly ports: readonly string[] }
}

/**
 * A container calls a translated address by its default route, and so from a side address. That then stands for its own
 * address, as a gateway does for its host.
 */
export const sidesOf = ({ containers, reserved }: Layout): NodeGateway[] =>
  (reserved.length > 0 ? containers : []).flatMap(({ side, addresses }) =>
    side.addresses.flatMap((gateway) => {
      const node = addresses.find(({ family }) => family === gateway.family)
      return node ? { gateway, node } : []
    }),
  )

export interface LocalContainer extends Container {
  readonly leases: Attached
}

/** `siblings`: the container's ports on other bridges. */
export function localContainer(
  leases: Attached,
  isolation: Isolation,
  found: Pick<Container, 'port' | 'isHeld'> & { readonly siblings: readonly string[] },
): LocalContainer {
  const { port, siblings, isHeld } = found
  const [{ mac, workload }] = leases
  // Its packets from a side address would get the held one.
  const sideTexts = (port && !isHeld ? workload?.sideAddresses : undefined) ?? []
  const isExpected = mac !== '' && !isolation.egress.rules && leases.every((each) => !each.port)
  return {
    ...isolation,
    leases,
    addresses: leases.map(({ address }) => address),
    port,
    side: { addresses: sideTexts.flatMap((text) => parseAddress(text) ?? []), ports: siblings },
    isHeld,
    ...(isExpected && { expectedMac: mac }),
  }
}

/** The bit of the packet mark that shows the `inet` table that the bridge's table has checked the source. */
export const checked = 0x1000

export const neighbourDiscovery = 'icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert }'

/** Neighbour discovery and MLD come from link-local addresses too. */
export const linkControl =
  'icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert, mld-listener-query, mld-listener-report, mld-listener-done, mld2-listener-report }'

/** Returns the texts of the addresses or prefixes of one family. */
export const textsIn = (v: Family, all: readonly (Address | Prefix)[]): string[] =>
  all.filter(({ family }) => family === v).map(({ text }) => text)
