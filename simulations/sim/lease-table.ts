/** The stored leases of a simulated host. */

import type {
  Lease,
  LeaseChange,
  ReleasedAddress,
  StoredLeases,
} from '../../src/core/addresses/lease.ts'
import { unreachable } from '../../src/core/step/invariant.ts'

export class LeaseTable {
  readonly #leases = new Map<string, Lease>()
  readonly #releasedAddresses = new Map<string, ReleasedAddress>()

  apply(changes: readonly LeaseChange[]): void {
    for (const change of changes) this.#apply(change)
  }

  snapshot(): StoredLeases {
    const resting = [...this.#releasedAddresses.values()]
    return {
      leases: [...this.#leases.values()],
      resting: resting.sort((a, b) => a.releasedAtMs - b.releasedAtMs),
    }
  }

  #apply(change: LeaseChange): void {
    switch (change.type) {
      case 'grant':
        this.#releasedAddresses.delete(change.lease.address.text)
        this.#leases.set(change.lease.address.text, change.lease)
        return
      case 'release': {
        const { text } = change.address
        const lease = this.#leases.get(text)
        if (!lease) return
        this.#leases.delete(text)
        this.#releasedAddresses.set(text, { lease, releasedAtMs: change.releasedAtMs })
        return
      }
      case 'seen': {
        const { text } = change.address
        const lease = this.#leases.get(text)
        if (lease) this.#leases.set(text, { ...lease, seenBy: change.by })
        return
      }
      case 'details': {
        const { text } = change.lease.address
        if (this.#leases.has(text)) this.#leases.set(text, change.lease)
        return
      }
      case 'forget':
        this.#leases.delete(change.address.text)
        this.#releasedAddresses.delete(change.address.text)
        return
      default:
        return unreachable(change)
    }
  }
}
