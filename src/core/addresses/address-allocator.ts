/** Chooses IP addresses for new container leases from this node's subnets. */

import type { Address, Family } from '../ip/address.ts'
import { entryAddressOf } from '../ip/pool.ts'
import { containsAddress, type Prefix } from '../ip/prefix.ts'
import type { AgentContext } from '../step/agent-context.ts'
import { type CommandRefusal, refusalResult } from '../vocabulary/effect.ts'
import { type AllocatedAddress, FreeAddresses } from './free-addresses.ts'
import { isPlaceholderLease, type Lease, type LeaseRequest, type ReleasedAddress } from './lease.ts'
import type { LeaseIndex } from './lease-index.ts'
import { formatLeaseAddresses, type LeaseWriteQueue } from './lease-write-queue.ts'

export class AddressAllocator {
  /** The subnets to allocate addresses from: those on which this node has a confirmed claim. */
  activeSubnets: readonly Prefix[] = []
  /** True for a released lease whose container may start again. */
  mayReturn: (lease: Lease) => boolean = () => false
  readonly #context: AgentContext
  readonly #leaseIndex: LeaseIndex
  readonly #writes: LeaseWriteQueue
  readonly #freeByFamily = new Map<Family, FreeAddresses>()
  /**
   * Released addresses whose subnet is not active yet, as happens during startup. They are queued for reuse once the
   * subnet becomes active.
   */
  #releasedAwaitingSubnet: readonly ReleasedAddress[]
  #usedOnOtherNodes: readonly Address[] = []

  constructor(
    context: AgentContext,
    leaseIndex: LeaseIndex,
    writes: LeaseWriteQueue,
    released: readonly ReleasedAddress[],
  ) {
    this.#context = context
    this.#leaseIndex = leaseIndex
    this.#writes = writes
    this.#releasedAwaitingSubnet = released
  }

  get activeFreeLists(): FreeAddresses[] {
    return this.activeSubnets.flatMap(({ family }) => this.#freeByFamily.get(family) ?? [])
  }

  get releasedAddresses(): ReleasedAddress[] {
    return [...this.#freeByFamily.values()].flatMap(({ releasedAddresses }) => [
      ...releasedAddresses.values(),
    ])
  }

  /** Sets this node's confirmed subnets, the only ones that addresses are granted from. */
  setActiveSubnets(subnets: readonly Prefix[]): void {
    if (formatSubnets(subnets) === formatSubnets(this.activeSubnets)) return
    this.activeSubnets = subnets
    for (const subnet of subnets) {
      if (this.#freeByFamily.get(subnet.family)?.subnet.text !== subnet.text)
        this.#startAllocatingFrom(subnet)
    }
  }

  /** Excludes addresses from allocation because containers on other nodes use them. */
  excludeFromAllocation(addresses: readonly Address[]): void {
    const hasShrunk = addresses.length < this.#usedOnOtherNodes.length
    if (hasShrunk)
      for (const family of [4, 6] as const)
        this.#context.reportProblems(exhaustedProblemKey(family))
    this.#usedOnOtherNodes = addresses
    for (const free of this.#freeByFamily.values())
      free.excludeFromAllocation(addressesWithin(free.subnet, addresses))
  }

  /**
   * Reserves the addresses that a request still needs. `existingLeases` lists the leases that the container already
   * has. A refused request reserves nothing.
   */
  reserveAddresses(
    request: LeaseRequest,
    existingLeases: readonly Lease[],
  ): readonly AllocatedAddress[] | CommandRefusal {
    const missing = request.addresses.filter(
      (requested) => !existingLeases.some(({ address }) => address.text === requested.text),
    )
    if (missing.length > 0 && existingLeases.length > 0) {
      return refusalResult(
        'other-address',
        `it holds ${formatLeaseAddresses(existingLeases)} already: release that first`,
      )
    }
    const served = this.activeSubnets.map(({ family }) => family)
    const had = [...request.addresses, ...existingLeases.map(({ address }) => address)]
    const neededFamilies = (request.families === 'served' ? served : request.families).filter(
      (family) => !had.some((address) => address.family === family),
    )
    const absent = neededFamilies.find((family) => !served.includes(family))
    if (absent || served.length === 0) return noSubnetRefusal(absent)
    const allocations: AllocatedAddress[] = []
    for (const wanted of [...missing, ...neededFamilies]) {
      const taken =
        typeof wanted === 'number'
          ? this.#allocateInFamily(wanted, request)
          : this.#allocateRequested(wanted)
      if ('code' in taken) {
        this.rollBack(allocations)
        return taken
      }
      allocations.push(taken)
    }
    return allocations
  }

  /**
   * Makes way for a real lease by removing the address's placeholder lease. The agent creates a placeholder when it
   * finds an unknown container using an address.
   */
  removePlaceholderLease(address: Address): void {
    const found = this.#leaseIndex.occupyingLease(address.text)
    if (!found) return
    this.#leaseIndex.beginRelease(found)
    this.#leaseIndex.endRelease(found)
    this.freeListFor(address)?.rollBack({ address, lastRelease: undefined })
  }

  refusalForAddress(requested: Address): CommandRefusal | undefined {
    const free = this.freeListFor(requested)
    if (!(free && this.activeSubnets.some(({ text }) => text === free.subnet.text))) {
      const subnets = formatSubnets(this.activeSubnets)
      return refusalResult(
        'address-outside',
        `${requested.text} is not in this node's subnet ${subnets}`,
      )
    }
    if (free.isUsedOnOtherNode(requested)) {
      const message = `${requested.text} belongs to a container on a node that held this subnet earlier: ask for another one`
      return refusalResult('address-taken', message)
    }
    if (!free.isAssignable(requested)) {
      const message = `${requested.text} is the network, gateway or broadcast address of ${free.subnet.text}`
      return refusalResult('address-unusable', message)
    }
    const holder = this.#leaseIndex.occupyingLease(requested.text)
    if (!holder || isPlaceholderLease(holder)) return undefined
    const { door, id } = holder.attachment
    const message = `${requested.text} is held by ${id} (${door}): ask for another one, or release it`
    return refusalResult('address-taken', message)
  }

  rollBack(allocations: readonly AllocatedAddress[]): void {
    for (const taken of allocations.toReversed()) this.freeListFor(taken.address)?.rollBack(taken)
  }

  release(released: ReleasedAddress): void {
    const { address } = released.lease
    // During startup, the allocator may not have a subnet of this address family yet. Set the released address aside
    // until it has one.
    if (!this.#freeByFamily.has(address.family)) {
      this.#releasedAwaitingSubnet = [...this.#releasedAwaitingSubnet, released]
      return
    }
    const free = this.freeListFor(address)
    if (free) this.#context.reportProblems(exhaustedProblemKey(address.family))
    const forgotten = free ? free.release(released) : address
    if (forgotten) this.#forget(forgotten)
  }

  freeListFor(address: Address): FreeAddresses | undefined {
    const free = this.#freeByFamily.get(address.family)
    return free?.isInSubnet(address) ? free : undefined
  }

  #allocateRequested(requested: Address): AllocatedAddress | CommandRefusal {
    const refused = this.refusalForAddress(requested)
    if (!refused) this.removePlaceholderLease(requested)
    return (
      refused ??
      this.freeListFor(requested)?.markAllocated(requested) ??
      noSubnetRefusal(requested.family)
    )
  }

  #allocateInFamily(family: Family, request: LeaseRequest): AllocatedAddress | CommandRefusal {
    const { within } = request
    const free = this.#freeByFamily.get(family)
    if (!free) return noSubnetRefusal(family)
    const isHeld = (text: string) => this.#leaseIndex.occupyingLease(text) !== undefined
    const last = this.#leaseIndex.lastAddressOf(request, family)
    const isFree =
      last &&
      containsAddress(within ?? free.subnet, last) &&
      free.isAssignable(last) &&
      !free.isReserved(last) &&
      !free.isUsedOnOtherNode(last) &&
      !isHeld(last.text)
    if (isFree) return free.markAllocated(last)
    const taken = within
      ? free.allocateWithin(within, isHeld)
      : free.allocateNext(isHeld, this.mayReturn)
    return taken ?? this.#refuseAsExhausted(free.subnet, within)
  }

  #refuseAsExhausted({ family, text: prefix }: Prefix, within: Prefix | undefined): CommandRefusal {
    if (within) {
      const message = `every address of ${within.text} is held: ask for another part of the subnet`
      return refusalResult('exhausted', message)
    }
    this.#context.reportProblems(exhaustedProblemKey(family), { code: 'subnet-exhausted', prefix })
    const message = `every address of ${prefix} is held: release what is not needed (starling ip list), or lower prefixLength`
    return refusalResult('exhausted', message)
  }

  /** Starts allocating from a subnet, taking into account its existing leases and released addresses. */
  #startAllocatingFrom(subnet: Prefix): void {
    const { family } = subnet
    const former = this.#freeByFamily.get(family)
    const { config, rng } = this.#context
    // With IPv4, the entry address is the broadcast address, which no container gets anyway.
    const { value } = entryAddressOf(subnet)
    const entry = { type: 'addresses', family, first: value, last: value } as const
    const reserved = config.firewall?.allowFrom ? [...config.reserve, entry] : config.reserve
    const free = new FreeAddresses(subnet, reserved, rng)
    this.#freeByFamily.set(family, free)
    this.#context.reportProblems(exhaustedProblemKey(family))
    free.excludeFromAllocation(addressesWithin(subnet, this.#usedOnOtherNodes))
    for (const { address } of this.#leaseIndex.allIncludingPending())
      if (free.isInSubnet(address)) free.markAllocated(address)
    const isOfFamily = ({ lease }: ReleasedAddress) => lease.address.family === family
    const releasedAddresses = [
      ...this.#releasedAwaitingSubnet.filter(isOfFamily),
      ...(former?.releasedAddresses.values() ?? []),
    ]
    this.#releasedAwaitingSubnet = this.#releasedAwaitingSubnet.filter(
      (released) => !isOfFamily(released),
    )
    for (const released of releasedAddresses) {
      const { address } = released.lease
      if (this.#leaseIndex.occupyingLease(address.text)) continue
      const forgotten = free.isInSubnet(address) ? free.queueForReuse(released) : address
      if (forgotten) this.#forget(forgotten)
    }
  }

  #forget(address: Address): void {
    this.#leaseIndex.forgetHolder(address)
    // Delete the address from the lease store. If the write fails, do not retry: the agent will delete the address
    // again when it next starts.
    this.#writes.add([{ type: 'forget', address }])
  }
}

const exhaustedProblemKey = (family: Family): string => `exhausted/${family}`

const formatSubnets = (subnets: readonly Prefix[]): string =>
  subnets.map(({ text }) => text).join(', ')

export function noSubnetRefusal(family: Family | undefined): CommandRefusal {
  const what = family ? `IPv${family} subnet` : 'subnet'
  const message = `this node has no confirmed ${what} to grant addresses from: starling status says why`
  return refusalResult('no-subnet', message)
}

export const addressesWithin = (subnet: Prefix, addresses: readonly Address[]): Address[] =>
  addresses.filter((address) => containsAddress(subnet, address))
