/**
 * Chooses the next address of a subnet. Addresses that were never used come first, then the least recently released
 * address.
 */

import { type Address, address } from '../ip/address.ts'
import { countUsableAddresses, gatewayOf } from '../ip/pool.ts'
import { containsAddress, type Prefix } from '../ip/prefix.ts'
import type { Rng } from '../step/rng.ts'
import type { SubnetView } from '../view.ts'
import type { ReleasedAddress } from './lease.ts'
import { endOfReservedRange, type ReservedRange } from './reserve.ts'

/** Limit on remembered released addresses. In an IPv6 subnet the list could otherwise grow without bound. */
const releasedAddressesMax = 65_536

/**
 * An address that was chosen for a new lease. If the address was used before, `rest` holds its previous lease and the
 * time of its release.
 */
export interface AllocatedAddress {
  readonly address: Address
  readonly rest: ReleasedAddress | undefined
}

export class FreeAddresses {
  readonly subnet: Prefix
  #used = 0
  /** How many of the used addresses are in reserved ranges. */
  #usedReserved = 0
  readonly #reserve: readonly ReservedRange[]
  /** The number of addresses that containers can have: the subnet's usable addresses, minus the gateway address. */
  readonly #size: bigint
  /**
   * The offset in the subnet at which allocation starts. Another host may take over the subnet one day. A random start
   * makes it unlikely that both hosts grant the same addresses.
   */
  readonly #start: bigint
  /** The position of the search for unused addresses: how many it has examined so far, beginning at `#start`. */
  #visitedCount = 0n
  /** Addresses that were chosen for a lease, but handed back before the lease was stored. */
  #returned: Address[] = []
  #released = new Map<string, ReleasedAddress>()
  /** Addresses in use by containers on other nodes. */
  readonly #withheld = new Map<string, Address>()

  constructor(subnet: Prefix, reserve: readonly ReservedRange[], rng: Rng) {
    this.subnet = subnet
    this.#reserve = reserve
    this.#size = countUsableAddresses(subnet) - 1n
    this.#start = BigInt(Math.floor(rng() * Number(this.#size)))
  }

  get resting(): ReadonlyMap<string, ReleasedAddress> {
    return this.#released
  }

  /**
   * True if the address is in the part of the subnet that can be assigned to containers, whether or not it is free.
   */
  isUsable({ value }: Address): boolean {
    const behind = value - this.subnet.first - 2n
    return behind >= 0n && behind < this.#size
  }

  isReserved({ value }: Address): boolean {
    return endOfReservedRange(this.#reserve, this.subnet, value) !== undefined
  }

  holds(address: Address): boolean {
    return containsAddress(this.subnet, address)
  }

  /** Excludes addresses from allocation because containers on other nodes use them. */
  withhold(addresses: Iterable<Address>): void {
    const wanted = new Map<string, Address>()
    for (const each of addresses) if (this.isUsable(each)) wanted.set(each.text, each)
    for (const [text, free] of this.#withheld) {
      if (wanted.has(text)) continue
      this.#withheld.delete(text)
      if (!this.isReserved(free)) this.#returned.push(free)
    }
    for (const [text, taken] of wanted) {
      if (this.#withheld.has(text)) continue
      this.#withheld.set(text, taken)
      this.#released.delete(text)
      this.#returned = this.#returned.filter((each) => each.text !== text)
    }
  }

  isWithheld({ text }: Address): boolean {
    return this.#withheld.has(text)
  }

  get used(): number {
    return this.#used
  }

  /** Takes the next free address, or returns undefined if the subnet is full. */
  take(isHeld: (text: string) => boolean): AllocatedAddress | undefined {
    const unused = this.#returned.pop() ?? this.#fresh(isHeld)
    const taken = unused ? { address: unused, rest: undefined } : this.#longestRested()
    if (taken) this.#used += 1
    return taken
  }

  /** Takes the lowest never-used address within the prefix `part` or, if there is none, the lowest released one. */
  takeWithin(part: Prefix, isHeld: (text: string) => boolean): AllocatedAddress | undefined {
    let rested: Address | undefined
    const last = min(part.last, part.first + BigInt(releasedAddressesMax))
    for (let value = max(part.first, this.subnet.first + 2n); value <= last; value += 1n) {
      const candidate = address(this.subnet.family, value)
      const isOpen =
        this.isUsable(candidate) && !this.isReserved(candidate) && !this.isWithheld(candidate)
      if (!isOpen || isHeld(candidate.text)) continue
      if (!this.#released.has(candidate.text)) return this.claim(candidate)
      rested ??= candidate
    }
    return rested && this.claim(rested)
  }

  /** Marks a specific address as allocated, because a container requested it or a stored lease holds it. */
  claim(requested: Address): AllocatedAddress {
    const rest = this.#released.get(requested.text)
    this.#released.delete(requested.text)
    this.#returned = this.#returned.filter(({ text }) => text !== requested.text)
    this.#used += 1
    if (this.isReserved(requested)) this.#usedReserved += 1
    return { address: requested, rest }
  }

  /** Rolls back an allocation made by `take` or `claim`, so that the address is available again. */
  giveBack({ address: taken, rest }: AllocatedAddress): void {
    this.#end(taken)
    if (rest) this.#released = new Map([[taken.text, rest], ...this.#released])
    else if (!this.isReserved(taken)) this.#returned.push(taken)
  }

  /**
   * Queues a released address for reuse. May return an address that the caller should delete from the store:
   * - The released address itself, if it cannot be queued because it is reserved or in use on another node.
   * - The oldest queued address, if it was dropped because the queue is full.
   */
  release(rest: ReleasedAddress): Address | undefined {
    this.#end(rest.lease.address)
    return this.rest(rest)
  }

  /**
   * Queues an unused address for reuse. May return an address that the caller should delete from the store, as
   * `release` does. For an address that still counts as in use, call `release` instead.
   */
  rest(rest: ReleasedAddress): Address | undefined {
    const { address: rested } = rest.lease
    if (this.isReserved(rested) || this.isWithheld(rested)) return rested
    this.#released.set(rested.text, rest)
    return this.#released.size > releasedAddressesMax ? this.#longestRested()?.address : undefined
  }

  view(): SubnetView {
    const prefix = this.subnet
    const gateway = gatewayOf(prefix)
    const size = this.#size
    const used = this.#used
    const resting = this.#released.size
    const withheld = [...this.#withheld.values()]
    const open = withheld.filter((each) => !this.isReserved(each)).length
    const free = size - BigInt(used - this.#usedReserved + resting + open) - this.#reserved()
    return { prefix, gateway, size, used, resting, withheld: withheld.length, free }
  }

  #fresh(isHeld: (text: string) => boolean): Address | undefined {
    while (this.#visitedCount < this.#size) {
      const offset = (this.#start + this.#visitedCount) % this.#size
      const value = this.subnet.first + 2n + offset
      const until = endOfReservedRange(this.#reserve, this.subnet, value)
      if (until !== undefined) {
        const end = this.subnet.first + 2n + this.#size - 1n
        this.#visitedCount += (until < end ? until : end) - value + 1n
        continue
      }
      this.#visitedCount += 1n
      const candidate = address(this.subnet.family, value)
      const isTaken = isHeld(candidate.text) || this.isWithheld(candidate)
      if (!isTaken && !this.#released.has(candidate.text)) return candidate
    }
    return undefined
  }

  #longestRested(): AllocatedAddress | undefined {
    for (const [text, rest] of this.#released) {
      this.#released.delete(text)
      return { address: rest.lease.address, rest }
    }
    return undefined
  }

  #end(held: Address): void {
    this.#used -= 1
    if (this.isReserved(held)) this.#usedReserved -= 1
  }

  /**
   * Counts the reserved addresses in the part of the subnet that containers can use. Where reserved ranges overlap,
   * each address counts once.
   */
  #reserved(): bigint {
    const low = this.subnet.first + 2n
    const high = this.subnet.first + 1n + this.#size
    const ranges = this.#reserve
      .filter(
        ({ type, ...rest }) =>
          type === 'offsets' || ('family' in rest && rest.family === this.subnet.family),
      )
      .map(({ type, first, last }) => {
        const base = type === 'offsets' ? this.subnet.first : 0n
        return { first: max(low, base + first), last: min(high, base + last) }
      })
      .sort((a, b) => (a.first < b.first ? -1 : a.first > b.first ? 1 : 0))
    let count = 0n
    let counted = low - 1n
    for (const { first, last } of ranges) {
      const from = max(first, counted + 1n)
      if (from > last) continue
      count += last - from + 1n
      counted = last
    }
    return count
  }
}

const max = (a: bigint, b: bigint): bigint => (a > b ? a : b)
const min = (a: bigint, b: bigint): bigint => (a < b ? a : b)
