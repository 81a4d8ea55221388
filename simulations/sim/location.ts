/** Describes where a simulated host is: on the public internet, or in a private network (a site) behind NAT. */

import type { Address } from '../../src/core/ip/address.ts'

export interface NetworkLocation {
  /** The name of the host's local network. Hosts with the same `site` can reach each other's local addresses. */
  readonly site: string
  /** The external address of the host's NAT. If absent, every host can reach this host. */
  readonly natAddress?: Address
  /** A configured public address at which the host can be reached. */
  readonly publicAddress?: Address
}

export const publicInternetLocation: NetworkLocation = { site: '' }

/** Returns a location behind NAT. Several separate networks may share one external address. */
export const locationBehindNat = (natAddress: Address, network = 'main'): NetworkLocation => ({
  site: `${natAddress.text} ${network}`,
  natAddress,
})
