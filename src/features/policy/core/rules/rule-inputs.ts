/** The complete input from which a host's policy rules are generated. */

import type { BridgePort, ContainerLeases } from '../../../../core/addresses/lease.ts'
import { type Address, type Family, parseAddress } from '../../../../core/ip/address.ts'
import type { Prefix } from '../../../../core/ip/prefix.ts'
import type { AddressGroup } from '../allowed/address-groups.ts'
import type { ContainerNetworkPolicy } from '../allowed/network-policy.ts'
import type { GatewayAndNodeAddress } from './gateways.ts'

export interface PolicyRuleInputs {
  readonly mode: 'projects' | 'policies'
  /** True if projects as such are not isolated. */
  readonly isDeclaredOnly?: boolean
  /** Set if br_netfilter does not show the rules the bridge's frames, so that the host must route them. */
  readonly detour?: { readonly bridgeMac: string; readonly subnets: readonly Prefix[] } | undefined
  readonly bridge: string
  readonly uplink: string
  readonly pools: readonly Prefix[]
  /** The subnets that this host claims. */
  readonly subnets: readonly Prefix[]
  readonly containers: readonly ContainerWithPolicy[]
  readonly groups: readonly AddressGroup[]
  /**
   * The bridge addresses of other hosts, each paired with its host's main address. Empty unless some container's
   * policy allows peers by IP block.
   */
  readonly gateways: readonly GatewayAndNodeAddress[]
  /** Ports of the bridge that lead to no container. */
  readonly trustedPorts: readonly string[]
  /** The subnets of other hosts. Filled in only for the rules that handle containers attached to several networks. */
  readonly remoteSubnets: readonly Prefix[]
  /**
   * The address ranges reserved for services. Filled in only for the rules that handle containers attached to several
   * networks.
   */
  readonly serviceRanges: readonly Prefix[]
  /** The addresses of the host itself that lie within the cluster's container address pools. */
  readonly hostAddresses: readonly Address[]
}

export interface ContainerWithPolicy extends ContainerNetworkPolicy {
  readonly addresses: readonly Address[]
  /**
   * The container's bridge port. If neither `port` nor `expectedMac` is set, all of the container's traffic is
   * dropped.
   */
  readonly port: BridgePort | undefined
  /**
   * The MAC address that identifies the container until its bridge port is found. Set only if the container's outbound
   * traffic is unrestricted, or if Docker starts it, which does not wait for the port to be found.
   */
  readonly expectedMac?: string
  /**
   * True while the container is cut off from containers on other hosts. This happens when it reuses a recently
   * released address, because other hosts could mistake it for the address's previous owner.
   */
  readonly isBlockedAfterReuse: boolean
  /**
   * The container's connections to the host's other bridges: its IP addresses on those networks, and the names of its
   * bridge ports.
   */
  readonly otherNetworks: {
    readonly addresses: readonly Address[]
    readonly ports: readonly string[]
  }
}

/**
 * Maps a container's addresses on other networks to its starling address, so that policy recognizes the container by
 * either. In each pair, `gateway` holds the other address and `node` holds the starling address.
 */
export const mapSecondaryAddressesToPrimary = ({
  containers,
  serviceRanges,
}: PolicyRuleInputs): GatewayAndNodeAddress[] =>
  (serviceRanges.length > 0 ? containers : []).flatMap(({ otherNetworks, addresses }) =>
    otherNetworks.addresses.flatMap((gateway) => {
      const node = addresses.find(({ family }) => family === gateway.family)
      return node ? { gateway, node } : []
    }),
  )

export interface LocalContainer extends ContainerWithPolicy {
  readonly leases: ContainerLeases
}

/** Combines a container's leases, policy and bridge port into one object. `siblings` are its ports on other bridges. */
export function buildLocalContainer(
  leases: ContainerLeases,
  isolation: ContainerNetworkPolicy,
  found: Pick<ContainerWithPolicy, 'port' | 'isBlockedAfterReuse'> & {
    readonly siblings: readonly string[]
  },
): LocalContainer {
  const { port, siblings, isBlockedAfterReuse } = found
  const [{ mac, workload, attachment }] = leases
  // Ignore the container's addresses on other networks (`sideAddresses`) while its starling address is blocked,
  // because SNAT would translate them to the blocked address.
  const otherAddressStrings =
    (port && !isBlockedAfterReuse ? workload?.sideAddresses : undefined) ?? []
  const maySendEarly = !isolation.egress.rules || attachment.door === 'docker'
  const isExpected = mac !== '' && maySendEarly && leases.every((each) => !each.port)
  return {
    ...isolation,
    leases,
    addresses: leases.map(({ address }) => address),
    port,
    otherNetworks: {
      addresses: otherAddressStrings.flatMap((text) => parseAddress(text) ?? []),
      ports: siblings,
    },
    isBlockedAfterReuse,
    ...(isExpected && { expectedMac: mac }),
  }
}

/**
 * A packet mark bit. The bridge table sets it after verifying a packet's source address, and the `inet` table checks
 * it.
 */
export const verifiedSourceFwmark = 0x1000

export const nftMatchForNeighbourDiscovery =
  'icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert }'

/**
 * Matches neighbour discovery and multicast listener discovery (MLD). These packets may have a link-local source
 * address.
 */
export const nftMatchForNdpAndMld =
  'icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert, mld-listener-query, mld-listener-report, mld-listener-done, mld2-listener-report }'

/** Returns the addresses or prefixes that belong to IP version `ipVersion`, as strings. */
export const addressStringsOfFamily = (
  ipVersion: Family,
  all: readonly (Address | Prefix)[],
): string[] => all.filter(({ family }) => family === ipVersion).map(({ text }) => text)
