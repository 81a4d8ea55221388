/** The agent's DNS server, as runtimes learn of it. */

import type { Lease } from '../core/addresses/lease.ts'
import type { Door } from './door.ts'

export interface DnsServer extends Door {
  /** Returns the resolver settings for the container that has these leases, or undefined if the server cannot listen. */
  settingsFor(
    leases: readonly Lease[],
  ): Record<'nameservers' | 'search', readonly string[]> | undefined
}
