/** The agent's DNS server, as runtimes learn of it. */

import type { Lease } from '../core/addresses/lease.ts'
import type { Door } from './door.ts'

export interface DnsServer extends Door {
  /** What belongs in the resolv.conf of the container with these leases. Undefined if the server cannot listen. */
  settingsFor(
    leases: readonly Lease[],
  ): Record<'nameservers' | 'search', readonly string[]> | undefined
}
