/**
 * Indexes leases by address, container interface (attachment) and name. Also tracks leases that are being granted or
 * released.
 */

import { type Address, compareAddresses, type Family } from '../ip/address.ts'
import type { Prefix } from '../ip/prefix.ts'
import { AddressOrderedList } from './address-ordered-list.ts'
import {
  attachmentKey,
  type ContainerAttachment,
  type ContainerLeases,
  containerKey,
  type Lease,
} from './lease.ts'

export type ContainerListener = (
  change: Readonly<Record<'before' | 'after', ContainerLeases | undefined>>,
) => void

export class LeaseIndex {
  readonly #leases = new Map<string, Lease>()
  readonly #granting = new Map<string, Lease>()
  readonly #releasing = new Map<string, Lease>()
  /** The leases in `#leases`, indexed by the container interface (attachment) that they belong to. */
  readonly #byAttachment = new Map<string, readonly Lease[]>()
  /**
   * The leases sorted by address. This list and the grouping by container are updated incrementally, because features
   * read them after each change.
   */
  readonly #sortedByAddress = new AddressOrderedList<Lease>(({ address }) => address)
  readonly #byContainer = new Map<string, ContainerLeases>()
  readonly #containers = new AddressOrderedList<ContainerLeases>((leases) => leases[0].address)
  #containersSnapshot: readonly ContainerLeases[] | undefined
  /** The address that was last granted to each container, under each of its `holderKeysOf`. */
  readonly #lastAddressByHolder = new Map<string, Address>()
  /** Maps each address to its keys in `#lastAddressByHolder`, so that the entries can be removed together. */
  readonly #holderKeysByAddress = new Map<string, readonly string[]>()
  /** The subnets of all current leases. May also contain subnets whose leases have all been released. */
  readonly #subnets = new Set<string>()
  readonly #listeners: ContainerListener[] = []
  #revision = 0

  get size(): number {
    return this.#leases.size
  }

  all(): Lease[] {
    return this.#sortedByAddress.toArray()
  }

  /**
   * Returns the leases grouped by container, in address order. The same array and item objects are returned until one
   * of their leases changes, so callers can compare by reference.
   */
  containers(): readonly ContainerLeases[] {
    this.#containersSnapshot ??= this.#containers.toArray()
    return this.#containersSnapshot
  }

  /**
   * Returns the leases that are active, being granted or being released. A lease can be in two of those states, so
   * duplicates are removed.
   */
  allIncludingPending(): Lease[] {
    return [...new Map([...this.#leases, ...this.#granting, ...this.#releasing]).values()]
  }

  leasesOf(attachment: ContainerAttachment): readonly Lease[] {
    return this.#byAttachment.get(attachmentKey(attachment)) ?? []
  }

  leasesBeingReleased(attachment: ContainerAttachment): Lease[] {
    const key = attachmentKey(attachment)
    return [...this.#releasing.values()].filter((lease) => attachmentKey(lease.attachment) === key)
  }

  leaseAt({ text }: Address): Lease | undefined {
    return this.#leases.get(text)
  }

  /** Returns the lease that occupies the address, even if that lease is still being granted or released. */
  occupyingLease(text: string): Lease | undefined {
    return this.#leases.get(text) ?? this.#granting.get(text) ?? this.#releasing.get(text)
  }

  lastAddressOf(holder: Holder, family: Family): Address | undefined {
    return holderKeysOf(holder, family)
      .map((key) => this.#lastAddressByHolder.get(key))
      .find(Boolean)
  }

  leasesInLostSubnets(claimed: readonly Prefix[]): Lease[] {
    const lost = [...this.#subnets].filter((text) => claimed.every((each) => each.text !== text))
    if (lost.length === 0) return []
    const strays = this.allIncludingPending().filter(({ subnet }) => lost.includes(subnet.text))
    for (const text of lost) {
      if (strays.every(({ subnet }) => subnet.text !== text)) this.#subnets.delete(text)
    }
    return strays.sort(compareLeasesByAddress)
  }

  get revision(): number {
    return this.#revision
  }

  watch(listener: ContainerListener): void {
    this.#listeners.push(listener)
    for (const after of this.containers()) listener({ before: undefined, after })
  }

  activate(lease: Lease): void {
    this.#revision += 1
    this.#subnets.add(lease.subnet.text)
    this.#removeByAddress(lease.address)
    this.#leases.set(lease.address.text, lease)
    this.#sortedByAddress.add(lease)
    this.#updateContainerLeases(lease, (leases) => [...leases, lease].sort(compareLeasesByAddress))
    const key = attachmentKey(lease.attachment)
    const others = this.#byAttachment.get(key) ?? []
    this.#byAttachment.set(key, [...others, lease].sort(compareLeasesByAddress))
    this.rememberHolder(lease)
  }

  replace(before: Lease, after: Lease): void {
    this.#deactivate(before)
    this.activate(after)
  }

  beginGrant(lease: Lease): void {
    this.#revision += 1
    this.#subnets.add(lease.subnet.text)
    this.#granting.set(lease.address.text, lease)
    this.rememberHolder(lease)
  }

  /** Marks a pending lease as granted. Returns false instead if the lease is already being released. */
  endGrant(lease: Lease): boolean {
    this.#granting.delete(lease.address.text)
    if (this.#releasing.has(lease.address.text)) return false
    this.activate(lease)
    return true
  }

  cancelGrant({ text }: Address): void {
    this.#revision += 1
    this.#granting.delete(text)
  }

  beginRelease(lease: Lease): void {
    this.#releasing.set(lease.address.text, lease)
    this.#deactivate(lease)
  }

  endRelease({ address }: Lease): void {
    this.#revision += 1
    this.#releasing.delete(address.text)
  }

  cancelRelease(lease: Lease): void {
    this.#releasing.delete(lease.address.text)
    // Reactivate the lease, unless its grant was never saved. `cancelGrant` removes a lease whose grant was not saved.
    if (!this.#granting.has(lease.address.text)) this.activate(lease)
  }

  rememberHolder(lease: Lease): void {
    const { address } = lease
    this.forgetHolder(address)
    const keys = holderKeysOf(lease, address.family)
    for (const key of keys) this.#lastAddressByHolder.set(key, address)
    if (keys.length > 0) this.#holderKeysByAddress.set(address.text, keys)
  }

  forgetHolder({ text }: Address): void {
    for (const key of this.#holderKeysByAddress.get(text) ?? [])
      if (this.#lastAddressByHolder.get(key)?.text === text) this.#lastAddressByHolder.delete(key)
    this.#holderKeysByAddress.delete(text)
  }

  #deactivate(lease: Lease): void {
    this.#removeByAddress(lease.address)
    const key = attachmentKey(lease.attachment)
    const left = this.#byAttachment.get(key)?.filter((each) => each !== lease) ?? []
    if (left.length > 0) this.#byAttachment.set(key, left)
    else this.#byAttachment.delete(key)
  }

  #removeByAddress({ text }: Address): void {
    const lease = this.#leases.get(text)
    if (!lease) return
    this.#leases.delete(text)
    this.#sortedByAddress.delete(lease)
    this.#updateContainerLeases(lease, (leases) => leases.filter((each) => each !== lease))
  }

  #updateContainerLeases(lease: Lease, change: (leases: readonly Lease[]) => Lease[]): void {
    this.#containersSnapshot = undefined
    const key = containerKey(lease)
    const before = this.#byContainer.get(key)
    if (before) this.#containers.delete(before)
    const [first, ...others] = change(before ?? [])
    const after: ContainerLeases | undefined = first && [first, ...others]
    if (after) {
      this.#byContainer.set(key, after)
      this.#containers.add(after)
    } else this.#byContainer.delete(key)
    for (const listener of this.#listeners) listener({ before, after })
  }
}

export const compareLeasesByAddress = (a: Lease, b: Lease): number =>
  compareAddresses(a.address, b.address)

type Holder = Pick<Lease, 'name' | 'attachment'>

/** A container is recognized by its name, and one of Docker also by its MAC address, which is its id. */
const holderKeysOf = ({ name, attachment }: Holder, family: Family): string[] => [
  ...(attachment.door === 'docker' ? [`${family} ${attachment.id}`] : []),
  ...(name === '' ? [] : [`${family}/${name}`]),
]
