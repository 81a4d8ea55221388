/** Where a simulated host stands in the internet. */

import type { Address } from '../../src/core/ip/address.ts'

export interface Location {
  /** Hosts with the same text reach each other's own addresses. */
  readonly site: string
  /** The outside address of its NAT. Without one, all hosts reach it. */
  readonly outside?: Address
  /** An address that leads to it, and that its settings name. */
  readonly publicAddress?: Address
}

export const internet: Location = { site: '' }

/** One outside address may hide several networks. */
export const behindNat = (outside: Address, network = 'main'): Location => ({
  site: `${outside.text} ${network}`,
  outside,
})
