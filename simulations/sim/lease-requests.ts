/** Requests addresses for simulated containers, and records and checks the results. */

import { toDnsNames } from '../../src/core/addresses/dns-names.ts'
import type { LeaseRequest } from '../../src/core/addresses/lease.ts'
import type { Address } from '../../src/core/ip/address.ts'
import type { CommandResult } from '../../src/core/vocabulary/effect.ts'
import type { SimulatedHost } from './host.ts'
import { DuplicateLeaseChecker } from './lease-checkers.ts'
import type { Violation } from './observed.ts'

export class SimulatedLeaseRequests {
  readonly leaseChecker = new DuplicateLeaseChecker()
  /** The address requests that agents have not answered yet, identified by host name and command id. */
  readonly #pendingRequests = new Set<string>()
  #containerCount = 0

  /** Requests `addresses` for a new container, or any address if the list is empty. Returns the command's id. */
  request(host: SimulatedHost, addresses: readonly Address[] = []): number {
    this.#containerCount += 1
    const request = leaseRequest(`c${this.#containerCount}`, addresses)
    const id = host.command({ type: 'allocate', request })
    this.#pendingRequests.add(keyOf(host, id))
    return id
  }

  /**
   * Called with the result of every command. For an allocation that the `request` method started, checks that no
   * address was granted twice.
   */
  handleReply(host: SimulatedHost, id: number, result: CommandResult): Violation[] {
    const isOurs = this.#pendingRequests.delete(keyOf(host, id))
    return isOurs && result.ok ? this.leaseChecker.recordGrants(host, result.leases ?? []) : []
  }
}

const keyOf = (host: SimulatedHost, id: number): string => `${host.name} ${id}`

export const leaseRequest = (id: string, addresses: readonly Address[] = []): LeaseRequest => ({
  attachment: { door: 'grpc', network: '', id, ifname: '' },
  name: '',
  // Give each container a unique name, and a service name that it shares with other containers.
  naming: toDnsNames([id, `service${id.at(-1)}`]),
  addresses,
  families: 'served',
  witness: { bootId: '', path: '', inode: '' },
  mac: '',
})
