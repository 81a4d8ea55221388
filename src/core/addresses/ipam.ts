/** Grants the addresses of this node's subnets. Each is reserved in memory and stored before the caller gets it. */

import type { Refused } from '../effect.ts'
import { refuse } from '../effect.ts'
import type { Address, Family } from '../ip/address.ts'
import { type AddressList, packAddresses } from '../ip/address-list.ts'
import { holds, type Prefix } from '../ip/prefix.ts'
import type { Context } from '../step/context.ts'
import { isEqual } from '../step/equal.ts'
import type { IpamView } from '../view.ts'
import { FreeAddresses, type TakenAddress } from './free-addresses.ts'
import {
  type Attachment,
  attachmentKey,
  foundAt,
  type HeldAddress,
  isFound,
  type Lease,
  type LeaseRequest,
  type RestingAddress,
  type StoredLeases,
} from './lease.ts'
import { byAddress, LeaseBook } from './lease-book.ts'
import {
  addressesOf,
  adopted,
  granted,
  LeaseWrites,
  type PendingReply,
  released,
  slow,
} from './lease-writes.ts'
import type { Naming } from './naming.ts'

/**
 * Other hosts may still send packets to the previous container, so a released address is not granted again for this
 * long.
 */
const restMs = 60_000

export class Ipam {
  readonly #context: Context
  /** Why the stored leases cannot be read. Empty if they can. */
  #unreadable: string
  readonly #book = new LeaseBook()
  readonly #writes: LeaseWrites
  readonly #subnets = new Map<Family, FreeAddresses>()
  /** Released addresses whose subnet is not served yet. */
  #restored: readonly RestingAddress[]
  #serving: readonly Prefix[] = []
  #withheld: readonly Address[] = []
  #granted: Lease[] = []
  #reusedEarly = 0
  #hasStored: boolean
  readonly #view = this.#makeView()

  constructor(context: Context, stored: StoredLeases | string) {
    this.#context = context
    this.#writes = new LeaseWrites(context)
    this.#unreadable = typeof stored === 'string' ? stored : ''
    const { leases, resting } = typeof stored === 'string' ? nothing : stored
    this.#restored = resting
    this.#hasStored = leases.length > 0
    for (const { lease } of resting) this.#book.remember(lease)
    for (const lease of leases) this.#book.hold(lease)
  }

  start(): void {
    const reason = this.#unreadable
    if (reason) this.#context.report('unreadable', { code: 'leases-unreadable', reason })
    this.#voidFormer()
  }

  /** Sets this node's confirmed subnets, the only ones that addresses are granted from. */
  serve(subnets: readonly Prefix[]): void {
    if (textOf(subnets) === textOf(this.#serving)) return
    this.#serving = subnets
    for (const subnet of subnets) {
      if (this.#subnets.get(subnet.family)?.subnet.text !== subnet.text) this.#open(subnet)
    }
  }

  /** Sets the addresses of these subnets that containers of other nodes have. */
  withhold(addresses: readonly Address[]): void {
    const isLess = addresses.length < this.#withheld.length
    if (isLess) for (const family of [4, 6] as const) this.#context.report(exhausted(family))
    this.#withheld = addresses
    for (const free of this.#subnets.values()) free.withhold(within(free.subnet, addresses))
  }

  get revision(): number {
    return this.#book.revision
  }

  /** True if the leases are unreadable, so that the containers' addresses are unknown. */
  get isUnreadable(): boolean {
    return this.#unreadable !== ''
  }

  get isWriting(): boolean {
    return this.#writes.isBusy
  }

  /** True if a container has the address, is getting it or is returning it. */
  isTaken({ text }: Address): boolean {
    return this.#book.holder(text) !== undefined
  }

  strays(claimed: readonly Prefix[]): Lease[] {
    return this.#book.strays(claimed)
  }

  /** Returns the addresses in use in `subnet`, up to `bytesMax` when packed. */
  taken(subnet: Prefix, bytesMax: number): AddressList {
    const addresses = this.#book
      .taken()
      .sort(byAddress)
      .map(({ address }) => address)
    return packAddresses(subnet, within(subnet, addresses), bytesMax)
  }

  /** The subnets with at least one address in use. A start takes a used subnet without stored leases for a loss. */
  get used(): readonly Prefix[] {
    if (!this.#hasStored) return []
    return this.#serving.filter(({ family }) => (this.#subnets.get(family)?.used ?? 0) > 0)
  }

  /** Answers at once if possible, otherwise when the store has answered. */
  allocate(id: number, request: LeaseRequest): void {
    const earlier = this.#writes.last(attachmentKey(request.attachment))
    const held = earlier?.holds ?? this.#book.of(request.attachment)
    const takes = this.#plan(request, held)
    if ('code' in takes) return this.#writes.answer(id, takes)
    if (takes.length === 0) {
      const waiting = { id, result: granted(held) }
      if (earlier?.holds) this.#writes.join(earlier, waiting)
      else this.#writes.answer(id, waiting.result)
    } else if (this.#writes.isSlow) {
      this.#giveBack(takes)
      this.#writes.answer(id, slow)
    } else this.#grant(id, { request, held, takes })
  }

  /** `only`: releases just this address. Answers like `allocate`. */
  release(id: number, attachment: Attachment, only: Address | undefined): void {
    const writes = this.#writes
    if (this.#unreadable) return writes.answer(id, refuse('leases-unreadable', this.#unreadable))
    const all = writes.last(attachmentKey(attachment))?.holds ?? this.#book.of(attachment)
    const held = only ? all.filter(({ address }) => address.text === only.text) : all
    if (held.length === 0 && all.length > 0) {
      const message = `it holds ${addressesOf(all)}, not ${only?.text}`
      return writes.answer(id, refuse('other-address', message))
    }
    if (held.length === 0) return this.#releaseAgain(id, attachment, only)
    if (writes.isSlow) return writes.answer(id, slow)
    this.#release(held, [{ id, result: released(held) }])
  }

  /** Ends a loss of leases: `held` lists all addresses in use. Those that cannot be granted are skipped. */
  adopt(id: number, held: readonly HeldAddress[]): void {
    if (this.#serving.length === 0) return this.#writes.answer(id, noSubnet(undefined))
    if (this.#writes.isSlow) return this.#writes.answer(id, slow)
    const takes: TakenAddress[] = []
    const leases: Lease[] = []
    for (const found of held) {
      const free = this.#free(found.address)
      if (!free || this.#refusal(found.address)) continue
      this.#vacate(found.address)
      takes.push(free.claim(found.address))
      // The container is running, so its lease ends with the next boot.
      const witness = { ...found.witness, bootId: this.#context.config.bootId }
      const lease = { ...found, witness, subnet: free.subnet, sinceMs: this.#wallMs, seenBy: '' }
      leases.push(lease)
      this.#book.beginGrant(lease)
    }
    const result = adopted(leases)
    if (leases.length === 0 && this.#unreadable === '') return this.#writes.answer(id, result)
    const done = () => {
      this.#unreadable = ''
      this.#context.report('unreadable')
      this.#endGrant(leases)
    }
    const undo = () => this.#cancelGrant(takes)
    const changes = leases.map((lease) => ({ type: 'grant', lease }) as const)
    this.#writes.add(changes, { waiting: [{ id, result }], done, undo })
  }

  /** Creates leases for addresses that containers use but about which nothing else is known. */
  rebuild(addresses: readonly Address[], subnets: readonly Prefix[]): void {
    const witness = { bootId: '', path: '', inode: '' }
    const facts = { name: '', sinceMs: this.#wallMs, witness, seenBy: '', mac: '' }
    const leases = addresses.flatMap((address): Lease[] => {
      const subnet = subnets.find((each) => holds(each, address))
      if (!subnet || this.isTaken(address)) return []
      this.#free(address)?.claim(address)
      return [{ attachment: foundAt(address), address, subnet, ...facts }]
    })
    for (const lease of leases) this.#book.beginGrant(lease)
    const changes = leases.map((lease) => ({ type: 'grant', lease }) as const)
    // If the disk fails, the leases last until the next start, which searches again.
    const done = () => this.#endGrant(leases)
    this.#writes.add(changes, { done, undo: done })
  }

  /** Handles the answer to the last `persist-leases`. */
  persisted(error: string): void {
    this.#hasStored ||= error === ''
    for (const { changes, holds: isGrant } of this.#writes.written(error)) {
      const leases = changes.flatMap((change) => (change.type === 'grant' ? change.lease : []))
      const unwanted = leases.filter((lease) => this.#book.at(lease.address) === lease)
      if (isGrant && unwanted.length > 0) this.#release(unwanted, [])
    }
  }

  /** Answers callers that have waited too long for the disk. */
  expire(): void {
    this.#writes.expire()
  }

  takeGranted(): Lease[] {
    return this.#granted.splice(0)
  }

  lease(address: Address): Lease | undefined {
    return this.#book.at(address)
  }

  get size(): number {
    return this.#book.size
  }

  /** Remembers that the container was seen alive, so that it can be missed after a restart. */
  seen(address: Address, by: string): void {
    const lease = this.#book.at(address)
    if (!lease || lease.seenBy === by) return
    this.#book.replace(lease, { ...lease, seenBy: by })
    // If the write fails, the container will be seen again.
    this.#writes.add([{ type: 'seen', address, by }])
  }

  /** Does nothing if the address has gone to another container meanwhile. */
  name(attachment: Attachment, address: Address, naming: Naming): void {
    const before = this.#book.of(attachment).find((each) => each.address.text === address.text)
    if (!before || isEqual(before.naming, naming)) return
    const lease = { ...before, naming }
    this.#book.replace(before, lease)
    // If the write fails, the next run asks the runtime again.
    this.#writes.add([{ type: 'name', lease }])
  }

  free(lease: Lease): void {
    this.#release([lease], [])
  }

  held(subnet: Prefix): number {
    return this.#book.taken().filter(({ address }) => holds(subnet, address)).length
  }

  /** Releases everything, because other nodes get the subnets. */
  abandon(): void {
    if (this.#book.size > 0) this.#release(this.#book.all(), [])
  }

  flush(): void {
    this.#writes.flush(this.#unreadable !== '')
  }

  /** Always returns the same object. */
  view(): IpamView {
    return this.#view
  }

  #makeView(): IpamView {
    const book = this.#book
    const subnets = () =>
      this.#serving.flatMap(({ family }) => this.#subnets.get(family)?.view() ?? [])
    const reusedEarly = () => this.#reusedEarly
    return {
      get reusedEarly() {
        return reusedEarly()
      },
      get subnets() {
        return subnets()
      },
      leases: () => book.all(),
      resting: () => [...this.#subnets.values()].flatMap(({ resting }) => [...resting.values()]),
      of: (attachment) => book.of(attachment),
      at: (address) => book.at(address),
      lastAt: (address) => this.#free(address)?.resting.get(address.text),
    }
  }

  /** Takes the addresses that a request needs in addition to `held`. If the request is refused, nothing is taken. */
  #plan(request: LeaseRequest, held: readonly Lease[]): readonly TakenAddress[] | Refused {
    if (this.#unreadable) return refuse('leases-unreadable', this.#unreadable)
    const missing = request.addresses.filter(
      (asked) => !held.some(({ address }) => address.text === asked.text),
    )
    if (missing.length > 0 && held.length > 0) {
      return refuse('other-address', `it holds ${addressesOf(held)} already: release that first`)
    }
    const served = this.#serving.map(({ family }) => family)
    const had = [...request.addresses, ...held.map(({ address }) => address)]
    const open = (request.families === 'served' ? served : request.families).filter(
      (family) => !had.some((address) => address.family === family),
    )
    const absent = open.find((family) => !served.includes(family))
    if (absent || served.length === 0) return noSubnet(absent)
    const takes: TakenAddress[] = []
    for (const wanted of [...missing, ...open]) {
      const taken = typeof wanted === 'number' ? this.#take(wanted, request) : this.#claim(wanted)
      if ('code' in taken) {
        this.#giveBack(takes)
        return taken
      }
      takes.push(taken)
    }
    return takes
  }

  #claim(asked: Address): TakenAddress | Refused {
    const refused = this.#refusal(asked)
    if (!refused) this.#vacate(asked)
    return refused ?? this.#free(asked)?.claim(asked) ?? noSubnet(asked.family)
  }

  /** The container that was found with this address has now asked for it. */
  #vacate(address: Address): void {
    const found = this.#book.holder(address.text)
    if (!found) return
    this.#book.beginRelease(found)
    this.#book.endRelease(found)
    this.#free(address)?.giveBack({ address, rest: undefined })
  }

  #refusal(asked: Address): Refused | undefined {
    const free = this.#free(asked)
    if (!(free && this.#serving.some(({ text }) => text === free.subnet.text))) {
      const subnets = textOf(this.#serving)
      return refuse('address-outside', `${asked.text} is not in this node's subnet ${subnets}`)
    }
    if (free.isWithheld(asked)) {
      const message = `${asked.text} is a container's of another node, which had it before this node had the subnet: ask for another one`
      return refuse('address-taken', message)
    }
    if (!free.isUsable(asked)) {
      const message = `${asked.text} is the network, gateway or broadcast address of ${free.subnet.text}`
      return refuse('address-unusable', message)
    }
    const holder = this.#book.holder(asked.text)
    if (!holder || isFound(holder)) return undefined
    const { door, id } = holder.attachment
    const message = `${asked.text} is held by ${id} (${door}): ask for another one, or release it`
    return refuse('address-taken', message)
  }

  #take(family: Family, { name, within }: LeaseRequest): TakenAddress | Refused {
    const free = this.#subnets.get(family)
    if (!free) return noSubnet(family)
    const isHeld = (text: string) => this.#book.holder(text) !== undefined
    const last = this.#book.lastOf(name, family)
    const isFree =
      last &&
      holds(within ?? free.subnet, last) &&
      free.isUsable(last) &&
      !free.isReserved(last) &&
      !free.isWithheld(last) &&
      !isHeld(last.text)
    if (isFree) return free.claim(last)
    const taken = within ? free.takeWithin(within, isHeld) : free.take(isHeld)
    return taken ?? this.#exhaust(free.subnet, within)
  }

  #exhaust({ family, text: prefix }: Prefix, within: Prefix | undefined): Refused {
    if (within) {
      const message = `every address of ${within.text} is held: ask for another part of the subnet`
      return refuse('exhausted', message)
    }
    this.#context.report(exhausted(family), { code: 'subnet-exhausted', prefix })
    const message = `every address of ${prefix} is held: release what is not needed (starling ip list), or lower prefixLength`
    return refuse('exhausted', message)
  }

  #grant(
    id: number,
    {
      request: { attachment, name, witness, mac, naming },
      held,
      takes,
    }: { request: LeaseRequest; held: readonly Lease[]; takes: readonly TakenAddress[] },
  ): void {
    const sinceMs = this.#wallMs
    const leases = takes.flatMap(({ address }): Lease[] => {
      const subnet = this.#free(address)?.subnet
      if (!subnet) return []
      const lease = { attachment, address, subnet, name, sinceMs, witness, seenBy: '', mac }
      return [naming ? { ...lease, naming } : lease]
    })
    for (const lease of leases) this.#book.beginGrant(lease)
    const holds = [...held, ...leases].sort(byAddress)
    const key = attachmentKey(attachment)
    const isEarly = ({ rest }: TakenAddress) =>
      rest !== undefined &&
      sinceMs - rest.releasedAtMs < restMs &&
      attachmentKey(rest.lease.attachment) !== key &&
      (name === '' || rest.lease.name !== name)
    const done = () => {
      this.#reusedEarly += takes.filter(isEarly).length
      this.#endGrant(leases)
    }
    const undo = () => this.#cancelGrant(takes)
    const changes = leases.map((lease) => ({ type: 'grant', lease }) as const)
    const waiting = [{ id, result: granted(holds) }]
    this.#writes.add(changes, { waiting, attachments: [key], holds, done, undo })
  }

  #endGrant(leases: readonly Lease[]): void {
    const held = leases.filter((lease) => this.#book.endGrant(lease))
    this.#granted.push(...held)
    const addresses = held.map(({ address }) => address)
    if (held.length > 0) this.#context.emit({ type: 'forget-neighbours', addresses })
    for (const lease of leases) this.#context.note({ code: 'lease-granted', ...factsOf(lease) })
  }

  #cancelGrant(takes: readonly TakenAddress[]): void {
    for (const { address } of takes) this.#book.cancelGrant(address)
    this.#giveBack(takes)
  }

  #giveBack(takes: readonly TakenAddress[]): void {
    for (const taken of takes.toReversed()) this.#free(taken.address)?.giveBack(taken)
  }

  /** A caller that is told that nothing is left never returns, so pending writes must finish first. */
  #releaseAgain(id: number, attachment: Attachment, only: Address | undefined): void {
    const release = this.#writes.last(attachmentKey(attachment))
    const leaving = this.#book
      .leaving(attachment)
      .filter(({ address }) => !only || address.text === only.text)
    const waiting = { id, result: released(leaving) }
    if (release && leaving.length > 0) this.#writes.join(release, waiting)
    else this.#writes.answer(id, waiting.result)
  }

  #release(leases: readonly Lease[], waiting: readonly PendingReply[]): void {
    const releasedAtMs = this.#wallMs
    for (const lease of leases) this.#book.beginRelease(lease)
    const done = () => {
      for (const lease of leases) {
        this.#book.endRelease(lease)
        this.#rest({ lease, releasedAtMs })
        this.#context.note({ code: 'lease-released', ...factsOf(lease) })
      }
    }
    const undo = () => {
      for (const lease of leases) this.#book.cancelRelease(lease)
    }
    const attachments = leases.map(({ attachment }) => attachmentKey(attachment))
    const changes = leases.map(
      ({ address }) => ({ type: 'release', address, releasedAtMs }) as const,
    )
    this.#writes.add(changes, { waiting, attachments, done, undo })
  }

  /** Starts to serve a subnet, with the leases and released addresses that are already known. */
  #open(subnet: Prefix): void {
    const { family } = subnet
    const former = this.#subnets.get(family)
    const { config, rng } = this.#context
    const free = new FreeAddresses(subnet, config.reserve, rng)
    this.#subnets.set(family, free)
    this.#context.report(exhausted(family))
    free.withhold(within(subnet, this.#withheld))
    for (const { address } of this.#book.taken()) if (free.holds(address)) free.claim(address)
    const isOfFamily = ({ lease }: RestingAddress) => lease.address.family === family
    const rests = [...this.#restored.filter(isOfFamily), ...(former?.resting.values() ?? [])]
    this.#restored = this.#restored.filter((rest) => !isOfFamily(rest))
    for (const rest of rests) {
      const { address } = rest.lease
      if (this.#book.holder(address.text)) continue
      const forgotten = free.holds(address) ? free.rest(rest) : address
      if (forgotten) this.#forget(forgotten)
    }
  }

  #rest(rest: RestingAddress): void {
    const { address } = rest.lease
    // The address was released at the start, before its subnet was served.
    if (!this.#subnets.has(address.family)) {
      this.#restored = [...this.#restored, rest]
      return
    }
    const free = this.#free(address)
    if (free) this.#context.report(exhausted(address.family))
    const forgotten = free ? free.release(rest) : address
    if (forgotten) this.#forget(forgotten)
  }

  #forget(address: Address): void {
    this.#book.forget(address)
    // If the write fails, the row is removed after the next start.
    this.#writes.add([{ type: 'forget', address }])
  }

  /** A reboot ends all CNI containers. Docker starts its containers again with the same addresses. */
  #voidFormer(): void {
    const { bootId } = this.#context.config
    const isVoid = ({ attachment, witness }: Lease) =>
      attachment.door === 'cni' && witness.bootId !== '' && witness.bootId !== bootId
    const leases = bootId === '' ? [] : this.#book.all().filter(isVoid)
    if (leases.length === 0) return
    this.#context.note({ code: 'leases-void', leases: leases.length })
    this.#release(leases, [])
  }

  #free(address: Address): FreeAddresses | undefined {
    const free = this.#subnets.get(address.family)
    return free?.holds(address) ? free : undefined
  }

  get #wallMs(): number {
    return Math.round(this.#context.wallMs)
  }
}

const within = (subnet: Prefix, addresses: readonly Address[]): Address[] =>
  addresses.filter((address) => holds(subnet, address))

const exhausted = (family: Family): string => `exhausted/${family}`

const nothing: StoredLeases = { leases: [], resting: [] }

const textOf = (subnets: readonly Prefix[]): string => subnets.map(({ text }) => text).join(', ')

const factsOf = ({ attachment, address }: Lease) => ({ ...attachment, address: address.text })

function noSubnet(family: Family | undefined): Refused {
  const what = family ? `IPv${family} subnet` : 'subnet'
  const message = `this node has no confirmed ${what} to grant addresses from: starling status says why`
  return refuse('no-subnet', message)
}
