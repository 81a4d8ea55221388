/** Chooses IP addresses for new container leases from this node's subnets. */

import { type CommandRefusal, refusalResult } from '../effect.ts'
import type { Address, Family } from '../ip/address.ts'
import { containsAddress, type Prefix } from '../ip/prefix.ts'
import type { AgentContext } from '../step/context.ts'
import { type AllocatedAddress, FreeAddresses } from './free-addresses.ts'
import { isPlaceholderLease, type Lease, type LeaseRequest, type ReleasedAddress } from './lease.ts'
import type { LeaseIndex } from './lease-index.ts'
import { formatLeaseAddresses, type LeaseWriteQueue } from './lease-writes.ts'

export class AddressAllocator {
  /** The subnets to allocate addresses from: those on which this node has a confirmed claim. */
  serving: readonly Prefix[] = []
  readonly #context: AgentContext
  readonly #book: LeaseIndex
  readonly #writes: LeaseWriteQueue
  readonly #subnets = new Map<Family, FreeAddresses>()
  /**
   * Released addresses wait here until their subnet becomes available for allocation, for example during startup. They
   * then move to that subnet's reuse queue.
   */
  #restored: readonly ReleasedAddress[]
  #withheld: readonly Address[] = []

  constructor(
    context: AgentContext,
    book: LeaseIndex,
    writes: LeaseWriteQueue,
    resting: readonly ReleasedAddress[],
  ) {
    this.#context = context
    this.#book = book
    this.#writes = writes
    this.#restored = resting
  }

  get served(): FreeAddresses[] {
    return this.serving.flatMap(({ family }) => this.#subnets.get(family) ?? [])
  }

  get resting(): ReleasedAddress[] {
    return [...this.#subnets.values()].flatMap(({ resting }) => [...resting.values()])
  }

  /** Sets this node's confirmed subnets, the only ones that addresses are granted from. */
  serve(subnets: readonly Prefix[]): void {
    if (textOf(subnets) === textOf(this.serving)) return
    this.serving = subnets
    for (const subnet of subnets) {
      if (this.#subnets.get(subnet.family)?.subnet.text !== subnet.text) this.#open(subnet)
    }
  }

  /** Excludes addresses from allocation because containers on other nodes use them. */
  withhold(addresses: readonly Address[]): void {
    const isLess = addresses.length < this.#withheld.length
    if (isLess) for (const family of [4, 6] as const) this.#context.report(exhausted(family))
    this.#withheld = addresses
    for (const free of this.#subnets.values())
      free.withhold(addressesWithin(free.subnet, addresses))
  }

  /**
   * Reserves the addresses that a request still needs. `held` lists the leases that the container already has. A
   * refused request reserves nothing.
   */
  plan(
    request: LeaseRequest,
    held: readonly Lease[],
  ): readonly AllocatedAddress[] | CommandRefusal {
    const missing = request.addresses.filter(
      (requested) => !held.some(({ address }) => address.text === requested.text),
    )
    if (missing.length > 0 && held.length > 0) {
      return refusalResult(
        'other-address',
        `it holds ${formatLeaseAddresses(held)} already: release that first`,
      )
    }
    const served = this.serving.map(({ family }) => family)
    const had = [...request.addresses, ...held.map(({ address }) => address)]
    const open = (request.families === 'served' ? served : request.families).filter(
      (family) => !had.some((address) => address.family === family),
    )
    const absent = open.find((family) => !served.includes(family))
    if (absent || served.length === 0) return refusalForMissingSubnet(absent)
    const takes: AllocatedAddress[] = []
    for (const wanted of [...missing, ...open]) {
      const taken = typeof wanted === 'number' ? this.#take(wanted, request) : this.#claim(wanted)
      if ('code' in taken) {
        this.giveBack(takes)
        return taken
      }
      takes.push(taken)
    }
    return takes
  }

  /**
   * Removes the address's placeholder lease, so that the address can be granted to the container that uses it. A
   * placeholder is created when a scan of the bridge finds an address in use without a lease.
   */
  vacate(address: Address): void {
    const found = this.#book.holder(address.text)
    if (!found) return
    this.#book.beginRelease(found)
    this.#book.endRelease(found)
    this.free(address)?.giveBack({ address, rest: undefined })
  }

  refusal(requested: Address): CommandRefusal | undefined {
    const free = this.free(requested)
    if (!(free && this.serving.some(({ text }) => text === free.subnet.text))) {
      const subnets = textOf(this.serving)
      return refusalResult(
        'address-outside',
        `${requested.text} is not in this node's subnet ${subnets}`,
      )
    }
    if (free.isWithheld(requested)) {
      const message = `${requested.text} belongs to a container on a node that held this subnet earlier: ask for another one`
      return refusalResult('address-taken', message)
    }
    if (!free.isUsable(requested)) {
      const message = `${requested.text} is the network, gateway or broadcast address of ${free.subnet.text}`
      return refusalResult('address-unusable', message)
    }
    const holder = this.#book.holder(requested.text)
    if (!holder || isPlaceholderLease(holder)) return undefined
    const { door, id } = holder.attachment
    const message = `${requested.text} is held by ${id} (${door}): ask for another one, or release it`
    return refusalResult('address-taken', message)
  }

  giveBack(takes: readonly AllocatedAddress[]): void {
    for (const taken of takes.toReversed()) this.free(taken.address)?.giveBack(taken)
  }

  rest(rest: ReleasedAddress): void {
    const { address } = rest.lease
    // During startup, the allocator may not have a subnet of this address family yet. Set the released address aside
    // until it has one.
    if (!this.#subnets.has(address.family)) {
      this.#restored = [...this.#restored, rest]
      return
    }
    const free = this.free(address)
    if (free) this.#context.report(exhausted(address.family))
    const forgotten = free ? free.release(rest) : address
    if (forgotten) this.#forget(forgotten)
  }

  free(address: Address): FreeAddresses | undefined {
    const free = this.#subnets.get(address.family)
    return free?.holds(address) ? free : undefined
  }

  #claim(requested: Address): AllocatedAddress | CommandRefusal {
    const refused = this.refusal(requested)
    if (!refused) this.vacate(requested)
    return (
      refused ?? this.free(requested)?.claim(requested) ?? refusalForMissingSubnet(requested.family)
    )
  }

  #take(family: Family, { name, within }: LeaseRequest): AllocatedAddress | CommandRefusal {
    const free = this.#subnets.get(family)
    if (!free) return refusalForMissingSubnet(family)
    const isHeld = (text: string) => this.#book.holder(text) !== undefined
    const last = this.#book.lastOf(name, family)
    const isFree =
      last &&
      containsAddress(within ?? free.subnet, last) &&
      free.isUsable(last) &&
      !free.isReserved(last) &&
      !free.isWithheld(last) &&
      !isHeld(last.text)
    if (isFree) return free.claim(last)
    const taken = within ? free.takeWithin(within, isHeld) : free.take(isHeld)
    return taken ?? this.#exhaust(free.subnet, within)
  }

  #exhaust({ family, text: prefix }: Prefix, within: Prefix | undefined): CommandRefusal {
    if (within) {
      const message = `every address of ${within.text} is held: ask for another part of the subnet`
      return refusalResult('exhausted', message)
    }
    this.#context.report(exhausted(family), { code: 'subnet-exhausted', prefix })
    const message = `every address of ${prefix} is held: release what is not needed (starling ip list), or lower prefixLength`
    return refusalResult('exhausted', message)
  }

  /** Starts allocating from a subnet, taking into account its existing leases and released addresses. */
  #open(subnet: Prefix): void {
    const { family } = subnet
    const former = this.#subnets.get(family)
    const { config, rng } = this.#context
    const free = new FreeAddresses(subnet, config.reserve, rng)
    this.#subnets.set(family, free)
    this.#context.report(exhausted(family))
    free.withhold(addressesWithin(subnet, this.#withheld))
    for (const { address } of this.#book.taken()) if (free.holds(address)) free.claim(address)
    const isOfFamily = ({ lease }: ReleasedAddress) => lease.address.family === family
    const rests = [...this.#restored.filter(isOfFamily), ...(former?.resting.values() ?? [])]
    this.#restored = this.#restored.filter((rest) => !isOfFamily(rest))
    for (const rest of rests) {
      const { address } = rest.lease
      if (this.#book.holder(address.text)) continue
      const forgotten = free.holds(address) ? free.rest(rest) : address
      if (forgotten) this.#forget(forgotten)
    }
  }

  #forget(address: Address): void {
    this.#book.forget(address)
    // Delete the address from the lease store. If the write fails, do not retry: the agent will delete the address
    // again when it next starts.
    this.#writes.add([{ type: 'forget', address }])
  }
}

const exhausted = (family: Family): string => `exhausted/${family}`

const textOf = (subnets: readonly Prefix[]): string => subnets.map(({ text }) => text).join(', ')

export function refusalForMissingSubnet(family: Family | undefined): CommandRefusal {
  const what = family ? `IPv${family} subnet` : 'subnet'
  const message = `this node has no confirmed ${what} to grant addresses from: starling status says why`
  return refusalResult('no-subnet', message)
}

export const addressesWithin = (subnet: Prefix, addresses: readonly Address[]): Address[] =>
  addresses.filter((address) => containsAddress(subnet, address))
