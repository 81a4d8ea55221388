/** The agent's DNS server as runtimes learn of it, and what it must know of Docker. */

import type { Lease } from '../core/addresses/lease.ts'
import type { Address } from '../core/ip/address.ts'
import type { Listener } from './listener.ts'

export interface DnsServer extends Listener {
  /** Returns the resolver settings for the container that has these leases, or undefined if no query would arrive. */
  settingsFor(
    leases: readonly Lease[],
  ): Record<'nameservers' | 'search', readonly string[]> | undefined
}

export interface DockerContainers {
  /** Increases with each change. */
  readonly revision: number
  /** Returns the running container that has this address on any of its networks. */
  at(address: string): DockerContainer | undefined
  /** The addresses outside starling's network of the containers that use the common resolver address. */
  sideAddresses(): readonly Address[]
  /** True while Docker may be about to say who has this address. */
  isPending(address: string): boolean
}

export interface DockerContainer {
  /** One of its addresses on starling's network. */
  readonly leased: Address | undefined
  /** Looks a name up on its other networks, as Docker would. */
  resolve(name: string): readonly Address[]
}
