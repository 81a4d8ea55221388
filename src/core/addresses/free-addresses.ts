/**
 * Chooses the next address of a subnet. Addresses that were never used come first, then the least recently released
 * address.
 */

import { type Address, address } from '../ip/address.ts'
import { countUsableAddresses, gatewayOf } from '../ip/pool.ts'
import { containsAddress, type Prefix } from '../ip/prefix.ts'
import type { Rng } from '../step/rng.ts'
import type { SubnetView } from '../vocabulary/view.ts'
import type { Lease, ReleasedAddress } from './lease.ts'
import { endOfReservedRange, type ReservedRange } from './reserved-range.ts'

/** Limit on remembered released addresses. In an IPv6 subnet the list could otherwise grow without bound. */
const releasedAddressesMax = 65_536

/**
 * An address that was chosen for a new lease. If the address was used before, `lastRelease` holds its previous lease
 * and the time of its release.
 */
export interface AllocatedAddress {
  readonly address: Address
  readonly lastRelease: ReleasedAddress | undefined
}

export class FreeAddresses {
  readonly subnet: Prefix
  #usedCount = 0
  /** How many of the used addresses are in reserved ranges. */
  #usedReservedCount = 0
  readonly #reservedRanges: readonly ReservedRange[]
  /** The number of addresses that containers can have: the subnet's usable addresses, minus the gateway address. */
  readonly #capacity: bigint
  /**
   * A random offset in the subnet at which allocation starts. If two hosts ever allocate from the same subnet, their
   * addresses are then unlikely to collide.
   */
  readonly #startOffset: bigint
  /** The position of the search for unused addresses: how many it has examined so far, beginning at `#startOffset`. */
  #visitedCount = 0n
  /** Addresses that were chosen for a lease, but handed back before the lease was stored. */
  #handedBack: Address[] = []
  #released = new Map<string, ReleasedAddress>()
  /** Addresses in use by containers on other nodes. */
  readonly #usedOnOtherNodes = new Map<string, Address>()

  constructor(subnet: Prefix, reservedRanges: readonly ReservedRange[], rng: Rng) {
    this.subnet = subnet
    this.#reservedRanges = reservedRanges
    this.#capacity = countUsableAddresses(subnet) - 1n
    this.#startOffset = BigInt(Math.floor(rng() * Number(this.#capacity)))
  }

  get releasedAddresses(): ReadonlyMap<string, ReleasedAddress> {
    return this.#released
  }

  /**
   * True if the address is in the part of the subnet that can be assigned to containers, whether or not it is free.
   */
  isAssignable({ value }: Address): boolean {
    const offset = value - this.subnet.first - 2n
    return offset >= 0n && offset < this.#capacity
  }

  isReserved({ value }: Address): boolean {
    return endOfReservedRange(this.#reservedRanges, this.subnet, value) !== undefined
  }

  isInSubnet(address: Address): boolean {
    return containsAddress(this.subnet, address)
  }

  /** Excludes addresses from allocation because containers on other nodes use them. */
  excludeFromAllocation(addresses: Iterable<Address>): void {
    const wanted = new Map<string, Address>()
    for (const each of addresses) if (this.isAssignable(each)) wanted.set(each.text, each)
    for (const [text, free] of this.#usedOnOtherNodes) {
      if (wanted.has(text)) continue
      this.#usedOnOtherNodes.delete(text)
      if (!this.isReserved(free)) this.#handedBack.push(free)
    }
    for (const [text, taken] of wanted) {
      if (this.#usedOnOtherNodes.has(text)) continue
      this.#usedOnOtherNodes.set(text, taken)
      this.#released.delete(text)
      this.#handedBack = this.#handedBack.filter((each) => each.text !== text)
    }
  }

  isUsedOnOtherNode({ text }: Address): boolean {
    return this.#usedOnOtherNodes.has(text)
  }

  get usedCount(): number {
    return this.#usedCount
  }

  /** Takes the next free address, or returns undefined if the subnet is full. */
  allocateNext(
    isHeld: (text: string) => boolean,
    mayReturn: (lease: Lease) => boolean,
  ): AllocatedAddress | undefined {
    const unused = this.#handedBack.pop() ?? this.#nextNeverUsed(isHeld)
    const taken = unused
      ? { address: unused, lastRelease: undefined }
      : (this.#takeOldestReleased(mayReturn) ?? this.#takeOldestReleased())
    if (taken) this.#usedCount += 1
    return taken
  }

  /**
   * Allocates an address within the prefix `part`. Prefers the lowest never-used address, and falls back to the lowest
   * released address.
   */
  allocateWithin(part: Prefix, isHeld: (text: string) => boolean): AllocatedAddress | undefined {
    let lowestReleased: Address | undefined
    const last = min(part.last, part.first + BigInt(releasedAddressesMax))
    for (let value = max(part.first, this.subnet.first + 2n); value <= last; value += 1n) {
      const candidate = address(this.subnet.family, value)
      const isOpen =
        this.isAssignable(candidate) &&
        !this.isReserved(candidate) &&
        !this.isUsedOnOtherNode(candidate)
      if (!isOpen || isHeld(candidate.text)) continue
      if (!this.#released.has(candidate.text)) return this.markAllocated(candidate)
      lowestReleased ??= candidate
    }
    return lowestReleased && this.markAllocated(lowestReleased)
  }

  /** Marks a specific address as allocated, because a container requested it or a stored lease holds it. */
  markAllocated(requested: Address): AllocatedAddress {
    const released = this.#released.get(requested.text)
    this.#released.delete(requested.text)
    this.#handedBack = this.#handedBack.filter(({ text }) => text !== requested.text)
    this.#usedCount += 1
    if (this.isReserved(requested)) this.#usedReservedCount += 1
    return { address: requested, lastRelease: released }
  }

  /** Rolls back an allocation made by `allocateNext` or `markAllocated`, so that the address is available again. */
  rollBack({ address: taken, lastRelease }: AllocatedAddress): void {
    this.#decrementUsed(taken)
    if (lastRelease) this.#released = new Map([[taken.text, lastRelease], ...this.#released])
    else if (!this.isReserved(taken)) this.#handedBack.push(taken)
  }

  /**
   * Queues a released address for reuse. May return an address that the caller should delete from the store:
   * - The released address itself, if it cannot be queued because it is reserved or in use on another node.
   * - The oldest queued address, if it was dropped because the queue is full.
   */
  release(released: ReleasedAddress): Address | undefined {
    this.#decrementUsed(released.lease.address)
    return this.queueForReuse(released)
  }

  /**
   * Queues a released address for reuse. May return an address for the caller to delete from the store: the given
   * address if it cannot be reused, or the oldest address if the queue has overflowed.
   */
  queueForReuse(released: ReleasedAddress): Address | undefined {
    const { address: rested } = released.lease
    if (this.isReserved(rested) || this.isUsedOnOtherNode(rested)) return rested
    this.#released.set(rested.text, released)
    return this.#released.size > releasedAddressesMax
      ? this.#takeOldestReleased()?.address
      : undefined
  }

  view(): SubnetView {
    const prefix = this.subnet
    const gateway = gatewayOf(prefix)
    const size = this.#capacity
    const used = this.#usedCount
    const resting = this.#released.size
    const withheld = [...this.#usedOnOtherNodes.values()]
    const open = withheld.filter((each) => !this.isReserved(each)).length
    const free =
      size - BigInt(used - this.#usedReservedCount + resting + open) - this.#countReserved()
    return { prefix, gateway, size, used, resting, withheld: withheld.length, free }
  }

  #nextNeverUsed(isHeld: (text: string) => boolean): Address | undefined {
    while (this.#visitedCount < this.#capacity) {
      const offset = (this.#startOffset + this.#visitedCount) % this.#capacity
      const value = this.subnet.first + 2n + offset
      const until = endOfReservedRange(this.#reservedRanges, this.subnet, value)
      if (until !== undefined) {
        const end = this.subnet.first + 2n + this.#capacity - 1n
        this.#visitedCount += (until < end ? until : end) - value + 1n
        continue
      }
      this.#visitedCount += 1n
      const candidate = address(this.subnet.family, value)
      const isTaken = isHeld(candidate.text) || this.isUsedOnOtherNode(candidate)
      if (!isTaken && !this.#released.has(candidate.text)) return candidate
    }
    return undefined
  }

  #takeOldestReleased(isSpared?: (lease: Lease) => boolean): AllocatedAddress | undefined {
    for (const [text, released] of this.#released) {
      if (isSpared?.(released.lease)) continue
      this.#released.delete(text)
      return { address: released.lease.address, lastRelease: released }
    }
    return undefined
  }

  #decrementUsed(held: Address): void {
    this.#usedCount -= 1
    if (this.isReserved(held)) this.#usedReservedCount -= 1
  }

  /**
   * Counts the reserved addresses in the part of the subnet that containers can use. Where reserved ranges overlap,
   * each address counts once.
   */
  #countReserved(): bigint {
    const low = this.subnet.first + 2n
    const high = this.subnet.first + 1n + this.#capacity
    const ranges = this.#reservedRanges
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
