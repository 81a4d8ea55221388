/**
 * Finds the host's networks from which DNS queries may come. Uses the agent's cached view of the interfaces, because
 * listing them afresh would delay lookups on a host with a thousand containers.
 */

import type {
  InterfacesView,
  KernelAccessForFeatures,
} from '../../../core/host/kernel-access-for-features.ts'
import type { Address } from '../../../core/ip/address.ts'
import {
  containsAddress,
  type Prefix,
  prefix,
  singleAddressPrefix,
} from '../../../core/ip/prefix.ts'
import type { HostAddress } from '../../../core/kernel/route.ts'
import { memoized } from '../../../core/step/memoized.ts'
import { isRuntimeBridgeName } from '../../../core/text/device-names.ts'

export interface NetworkOfDnsClients {
  readonly bridge: string
  readonly from: Prefix
}

/** A container's queries follow its default route, so they may arrive on the bridge of any runtime. */
export function findLocalAskers({
  interfaces,
  subnets,
}: KernelAccessForFeatures): Record<'host' | 'containers', string[]> {
  const addresses = interfaces.routableAddresses()
  const ofRuntimes = addresses.filter(({ ifindex }) => {
    const link = interfaces.link(ifindex)
    return link?.up && isRuntimeBridgeName(link.name)
  })
  const own = addresses.map(({ address }) => singleAddressPrefix(address).text)
  return {
    host: ['127.0.0.0/8', '::1/128', ...own],
    containers: [...subnets, ...ofRuntimes.map(networkOf)].map(({ text }) => text),
  }
}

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
