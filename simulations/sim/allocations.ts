/** Requests addresses for simulated containers, and records and checks the results. */

import type { LeaseRequest } from '../../src/core/addresses/lease.ts'
import { namingOf } from '../../src/core/addresses/naming.ts'
import type { CommandResult } from '../../src/core/effect.ts'
import type { Address } from '../../src/core/ip/address.ts'
import type { Host } from './host.ts'
import { Grants } from './lease-checkers.ts'
import type { Violation } from './observed.ts'

export class Allocations {
  readonly grants = new Grants()
  /** The pending commands, identified by host name and command id. */
  readonly #open = new Set<string>()
  #containers = 0

  /** Requests `addresses` for a new container, or any address if the list is empty. Returns the command's id. */
  ask(host: Host, addresses: readonly Address[] = []): number {
    this.#containers += 1
    const request = leaseRequest(`c${this.#containers}`, addresses)
    const id = host.command({ type: 'allocate', request })
    this.#open.add(keyOf(host, id))
    return id
  }

  /** Receives the result of every command, and checks the leases if `ask` sent that command. */
  replied(host: Host, id: number, result: CommandResult): Violation[] {
    const isOurs = this.#open.delete(keyOf(host, id))
    return isOurs && result.ok ? this.grants.granted(host, result.leases ?? []) : []
  }
}

const keyOf = (host: Host, id: number): string => `${host.name} ${id}`

export const leaseRequest = (id: string, addresses: readonly Address[] = []): LeaseRequest => ({
  attachment: { door: 'grpc', network: '', id, ifname: '' },
  name: '',
  // Many containers share the second name.
  naming: namingOf([id, `service${id.at(-1)}`]),
  addresses,
  families: 'served',
  witness: { bootId: '', path: '', inode: '' },
  mac: '',
})
