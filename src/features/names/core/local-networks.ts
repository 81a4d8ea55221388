/**
 * Finds the host's networks from which DNS queries may come. Uses the agent's cached view of the interfaces, because
 * listing them afresh would delay lookups on a host with a thousand containers.
 */

import type { InterfacesView } from '../../../core/host/kernel-access-for-features.ts'
import type { Address } from '../../../core/ip/address.ts'
import { containsAddress, type Prefix, prefix } from '../../../core/ip/prefix.ts'
import type { HostAddress } from '../../../core/kernel/route.ts'
import { memoized } from '../../../core/step/memoized.ts'
import { isRuntimeBridgeName } from '../../../core/text/device-names.ts'

export interface NetworkOfDnsClients {
  readonly bridge: string
  readonly from: Prefix
}

/**
 * True for the host's own addresses, and for addresses on a container runtime's bridge. A container's DNS queries follow
 * its default route, so they may arrive on any of these bridges.
 */
export const isLocalClient = (host: InterfacesView, client: Address): boolean =>
  host.hasAddress(client) ||
  networksContainingClients(host, [client]).some(({ bridge }) => isRuntimeBridgeName(bridge))

/**
 * Returns this host's directly connected networks that contain at least one of the DNS client addresses in `clients`.
 */
export function networksContainingClients(
  host: InterfacesView,
  clients: readonly Address[],
): NetworkOfDnsClients[] {
  return host.routableAddresses().flatMap((hostAddress) => {
    const link = host.link(hostAddress.ifindex)
    const from = networkOf(hostAddress)
    const isUsed = link?.up && clients.some((client) => containsAddress(from, client))
    return isUsed ? { bridge: link.name, from } : []
  })
}

const networkOf = memoized(({ address, length }: HostAddress) =>
  prefix(address.family, address.value, length),
)
