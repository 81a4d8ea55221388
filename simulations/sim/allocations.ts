/** Simulated containers that request addresses. The answers are remembered and checked. */

import type { LeaseRequest } from '../../src/core/addresses/lease.ts'
import { namingOf } from '../../src/core/addresses/naming.ts'
import type { CommandResult } from '../../src/core/effect.ts'
import type { Address } from '../../src/core/ip/address.ts'
import type { Host } from './host.ts'
import { Grants } from './lease-checkers.ts'
import type { Violation } from './observed.ts'

export class Allocations {
  readonly grants = new Grants()
  /** Unanswered commands by host and id. */
  readonly #open = new Set<string>()
  #containers = 0

  /** Requests an address for a new container, one of `addresses` or any. Returns the command's id. */
  ask(host: Host, addresses: readonly Address[] = []): number {
    this.#containers += 1
    const request = leaseRequest(`c${this.#containers}`, addresses)
    const id = host.command({ type: 'allocate', request })
    this.#open.add(keyOf(host, id))
    return id
  }

  /** Called for every answered command of the host. */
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
