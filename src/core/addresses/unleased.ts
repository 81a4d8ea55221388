/**
 * Finds running containers without a lease, because this host's state was lost or is older than they are. Each gets a
 * lease without a name, which protects its address until it ends.
 */

import type { Context } from '../context.ts'
import type { Address } from '../ip/address.ts'
import { address } from '../ip/address.ts'
import { gatewayOf, usableAddresses } from '../ip/pool.ts'
import type { Prefix } from '../ip/prefix.ts'
import type { Ipam } from './ipam.ts'

/** The kernel's neighbour table holds 1,024 entries and is shared with other links. */
const askedMax = 400
/** In a larger subnet a search would take minutes, and new containers rarely get a forgotten address anyway. */
const sizeMax = 4_096n

export class Unleased {
  readonly #context: Context
  readonly #ipam: Ipam
  subnets: readonly Prefix[] = []
  #open: { readonly address: Address; readonly from: Address }[] = []
  #found: Address[] = []

  constructor(context: Context, ipam: Ipam) {
    this.#context = context
    this.#ipam = ipam
  }

  /** While the search runs, no address is granted and the bridge keeps its addresses. */
  get isLooking(): boolean {
    return this.subnets.length > 0
  }

  /** Starts the search in the subnets that containers may still use on the bridge. */
  look(subnets: readonly Prefix[]): void {
    // IPv6 subnets are too large to search, and also too large for an address to be granted twice by chance.
    const small = subnets.filter(
      (subnet) => subnet.family === 4 && usableAddresses(subnet) <= sizeMax,
    )
    if (small.length === 0 || this.isLooking || this.#ipam.isUnreadable) return
    this.subnets = small
    this.#open = small.flatMap((subnet) => this.#unknownIn(subnet))
    const prefixes = small.map(({ text }) => text)
    this.#context.report('unleased', { code: 'leases-sought', prefixes })
    this.#context.wake('subnets')
    this.#ask()
  }

  /** Handles the addresses that answered the last question. */
  scanned(answering: readonly Address[]): void {
    if (!this.isLooking) return
    this.#found.push(...answering)
    if (this.#open.length > 0) return this.#ask()
    const found = this.#found.splice(0)
    if (found.length > 0) {
      this.#ipam.rebuild(found, this.subnets)
      this.#context.note({ code: 'leases-found', addresses: found.length })
    }
    this.subnets = []
    this.#context.report('unleased')
    this.#context.wake('subnets', 'leases', 'host')
  }

  #ask(): void {
    const questions = this.#open.splice(0, askedMax)
    this.#context.emit({ type: 'scan-addresses', questions })
  }

  #unknownIn(subnet: Prefix): { address: Address; from: Address }[] {
    const from = gatewayOf(subnet)
    const behind = Array.from({ length: Number(usableAddresses(subnet)) - 1 }, (_, at) =>
      address(subnet.family, from.value + BigInt(at) + 1n),
    )
    const unknown = behind.filter((each) => !this.#ipam.isTaken(each))
    return unknown.map((each) => ({ address: each, from }))
  }
}
