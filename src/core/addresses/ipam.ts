/**
 * Grants and releases leases of container addresses. A new lease is first reserved in memory, then written to disk, and
 * only then returned to the caller.
 */

import type { Address } from '../ip/address.ts'
import { type PackedAddressList, packAddresses } from '../ip/address-list.ts'
import { containsAddress, type Prefix } from '../ip/prefix.ts'
import type { AgentContext } from '../step/agent-context.ts'
import { isDeepEqual } from '../step/equal.ts'
import type { Timer } from '../step/timer.ts'
import { refusalResult } from '../vocabulary/effect.ts'
import type { IpamView } from '../vocabulary/view.ts'
import { AddressAllocator, addressesWithin, noSubnetRefusal } from './address-allocator.ts'
import type { AllocatedAddress } from './free-addresses.ts'
import {
  type AddressInUse,
  attachmentForUnknownContainer,
  attachmentKey,
  type ContainerAttachment,
  type ContainerLeases,
  type Lease,
  type LeaseDetails,
  type LeaseRequest,
  type PreviousHolderOfAddress,
  type ReleasedAddress,
  type StoredLeases,
} from './lease.ts'
import { type ContainerListener, compareLeasesByAddress, LeaseIndex } from './lease-index.ts'
import {
  formatLeaseAddresses,
  LeaseWriteQueue,
  type PendingLeaseReply,
  resultForAdoptedLeases,
  resultForGrantedLeases,
  resultForReleasedLeases,
  slowDiskRefusal,
} from './lease-write-queue.ts'

/**
 * If an address goes to a different container within this time of its release, it is counted in `#earlyReuseCount`.
 * Early reuse is risky, because other hosts may still send packets meant for the previous container.
 */
const earlyReuseWindowMs = 60_000
/**
 * How often to retry after a failed lease write. We must retry on our own, because container runtimes stop sending
 * requests while the agent reports a disk failure.
 */
const writeRetryIntervalMs = 10_000

type FindFormerHolder = (
  address: Address,
  lastRelease: ReleasedAddress | undefined,
) => PreviousHolderOfAddress | undefined

export class Ipam {
  readonly allocator: AddressAllocator
  readonly #context: AgentContext
  /** Why the stored leases cannot be read. Undefined if they can. */
  #readError: string | undefined
  readonly #leaseIndex = new LeaseIndex()
  readonly #writes: LeaseWriteQueue
  readonly #retryTimer: Timer
  #newlyGranted: Lease[] = []
  #findFormerHolder: FindFormerHolder | undefined
  #earlyReuseCount = 0
  #hasStored: boolean
  readonly #view = this.#makeView()

  constructor(context: AgentContext, stored: StoredLeases | string) {
    this.#context = context
    this.#writes = new LeaseWriteQueue(context)
    this.#retryTimer = context.createTimer('leases-retry', () => this.#writes.add([]))
    this.#readError = typeof stored === 'string' ? stored : undefined
    const { leases, resting } = typeof stored === 'string' ? noStoredLeases : stored
    this.allocator = new AddressAllocator(context, this.#leaseIndex, this.#writes, resting)
    this.#hasStored = leases.length > 0
    for (const { lease } of resting) this.#leaseIndex.rememberHolder(lease)
    for (const lease of leases) this.#leaseIndex.activate(lease)
  }

  start(): void {
    const reason = this.#readError
    if (reason) this.#context.reportProblems('unreadable', { code: 'leases-unreadable', reason })
    this.#releaseLeasesOfEarlierBoots()
  }

  get revision(): number {
    return this.#leaseIndex.revision
  }

  /** True if the leases on disk cannot be read, so the agent does not know which addresses containers have. */
  get isUnreadable(): boolean {
    return this.#readError !== undefined
  }

  get isWriting(): boolean {
    return this.#writes.isBusy
  }

  /** True if the address is leased, or is being granted or released. */
  isTaken({ text }: Address): boolean {
    return this.#leaseIndex.occupyingLease(text) !== undefined
  }

  leasesInLostSubnets(claimed: readonly Prefix[]): Lease[] {
    return this.#leaseIndex.leasesInLostSubnets(claimed)
  }

  /** Returns the addresses in use in `subnet` as a packed list, truncated to fit in `bytesMax`. */
  packAddressesInUse(subnet: Prefix, bytesMax: number): PackedAddressList {
    const addresses = this.#leaseIndex
      .allIncludingPending()
      .sort(compareLeasesByAddress)
      .map(({ address }) => address)
    return packAddresses(subnet, addressesWithin(subnet, addresses), bytesMax)
  }

  /**
   * The subnets that have at least one address in use. Empty until the lease file has been written: if the agent
   * restarted and found a used subnet but no lease file, it would assume that the leases were lost.
   */
  get subnetsInUse(): readonly Prefix[] {
    if (!this.#hasStored) return []
    return this.allocator.activeFreeLists.flatMap(({ usedCount, subnet }) =>
      usedCount > 0 ? subnet : [],
    )
  }

  /**
   * Allocates addresses for a request. If leases must be written to disk, the reply waits for that write. Otherwise it
   * is sent immediately.
   */
  allocate(id: number, request: LeaseRequest): void {
    if (this.#readError)
      return this.#writes.sendReply(id, refusalResult('leases-unreadable', this.#readError))
    const earlier = this.#writes.latestWriteFor(attachmentKey(request.attachment))
    const held = earlier?.resultingLeases ?? this.#leaseIndex.leasesOf(request.attachment)
    const allocations = this.allocator.reserveAddresses(request, held)
    if ('code' in allocations) return this.#writes.sendReply(id, allocations)
    if (allocations.length === 0) {
      const waiting = { id, result: resultForGrantedLeases(held) }
      if (earlier?.resultingLeases) this.#writes.addWaiter(earlier, waiting)
      else this.#writes.sendReply(id, waiting.result)
    } else if (this.#writes.isDiskSlow) {
      this.allocator.rollBack(allocations)
      this.#writes.sendReply(id, slowDiskRefusal)
    } else this.#grant(id, { request, held, takes: allocations })
  }

  /**
   * Releases all addresses of a container's interface. If `onlyAddress` is set, releases just that address. Replies
   * once any disk write has finished.
   */
  release(id: number, attachment: ContainerAttachment, onlyAddress: Address | undefined): void {
    const writes = this.#writes
    if (this.#readError)
      return writes.sendReply(id, refusalResult('leases-unreadable', this.#readError))
    const all =
      writes.latestWriteFor(attachmentKey(attachment))?.resultingLeases ??
      this.#leaseIndex.leasesOf(attachment)
    const held = onlyAddress ? all.filter(({ address }) => address.text === onlyAddress.text) : all
    if (held.length === 0 && all.length > 0) {
      const message = `it holds ${formatLeaseAddresses(all)}, not ${onlyAddress?.text}`
      return writes.sendReply(id, refusalResult('other-address', message))
    }
    if (held.length === 0) return this.#handleRepeatedRelease(id, attachment, onlyAddress)
    if (writes.isDiskSlow) return writes.sendReply(id, slowDiskRefusal)
    this.#release(held, [{ id, result: resultForReleasedLeases(held) }])
  }

  /**
   * Rebuilds the leases after they were lost. `addressesInUse` lists all addresses in use, and each gets a new lease.
   * Addresses that cannot be granted are skipped.
   */
  rebuildLeases(id: number, addressesInUse: readonly AddressInUse[]): void {
    if (this.allocator.activeSubnets.length === 0)
      return this.#writes.sendReply(id, noSubnetRefusal(undefined))
    if (this.#writes.isDiskSlow) return this.#writes.sendReply(id, slowDiskRefusal)
    const allocations: AllocatedAddress[] = []
    const leases: Lease[] = []
    for (const found of addressesInUse) {
      const free = this.allocator.freeListFor(found.address)
      if (!free || this.allocator.refusalForAddress(found.address)) continue
      this.allocator.removePlaceholderLease(found.address)
      allocations.push(free.markAllocated(found.address))
      // The container is running, so tag its lease with the host's current boot id. After a reboot the id differs, and
      // the lease is released.
      const witness = { ...found.witness, bootId: this.#context.config.bootId }
      const lease = { ...found, witness, subnet: free.subnet, sinceMs: this.#wallMs, seenBy: '' }
      leases.push(lease)
      this.#leaseIndex.beginGrant(lease)
    }
    const result = resultForAdoptedLeases(leases)
    if (leases.length === 0 && this.#readError === undefined)
      return this.#writes.sendReply(id, result)
    const commit = () => {
      this.#readError = undefined
      this.#context.reportProblems('unreadable')
      this.#endGrant(leases)
    }
    const undo = () => this.#cancelGrant(allocations)
    const changes = leases.map((lease) => ({ type: 'grant', lease }) as const)
    this.#writes.add(changes, { waiting: [{ id, result }], commit, undo })
  }

  /**
   * Creates placeholder leases for addresses that unknown containers are using, so that the addresses are not
   * allocated twice.
   */
  createPlaceholderLeases(addresses: readonly Address[], subnets: readonly Prefix[]): void {
    const witness = { bootId: '', path: '', inode: '' }
    const facts = { name: '', sinceMs: this.#wallMs, witness, seenBy: '', mac: '' }
    const leases = addresses.flatMap((address): Lease[] => {
      const subnet = subnets.find((each) => containsAddress(each, address))
      if (!subnet || this.isTaken(address)) return []
      this.allocator.freeListFor(address)?.markAllocated(address)
      return [{ attachment: attachmentForUnknownContainer(address), address, subnet, ...facts }]
    })
    for (const lease of leases) this.#leaseIndex.beginGrant(lease)
    const changes = leases.map((lease) => ({ type: 'grant', lease }) as const)
    // Keep the leases in memory even if the write fails. After a restart, the agent recreates them by scanning the
    // bridge for addresses in use.
    const commit = () => this.#endGrant(leases)
    this.#writes.add(changes, { commit, undo: commit })
  }

  /** Handles the result of the last `persist-leases` effect. */
  handleWriteResult(error: string | undefined): void {
    this.#hasStored ||= error === undefined
    // Retry a failed write, unless the lease file could not be read. Writing would replace that file and lose its
    // contents.
    if (error !== undefined && this.#readError === undefined)
      this.#retryTimer.dueIn(writeRetryIntervalMs)
    for (const { changes, resultingLeases: isGrant } of this.#writes.handleWriteResult(error)) {
      const leases = changes.flatMap((change) => (change.type === 'grant' ? change.lease : []))
      const unwanted = leases.filter((lease) => this.#leaseIndex.leaseAt(lease.address) === lease)
      if (isGrant && unwanted.length > 0) this.#release(unwanted, [])
    }
  }

  takeGranted(): Lease[] {
    return this.#newlyGranted.splice(0)
  }

  leaseAt(address: Address): Lease | undefined {
    return this.#leaseIndex.leaseAt(address)
  }

  /**
   * The leases grouped by container, in address order. The same array and item objects are returned until one of their
   * leases changes, so callers can compare by reference.
   */
  get containers(): readonly ContainerLeases[] {
    return this.#leaseIndex.containers()
  }

  /** Calls `listener` with each container, and then with each change of one. Unlike `containers`, it copies no list. */
  watchContainers(listener: ContainerListener): void {
    this.#leaseIndex.watch(listener)
  }

  get size(): number {
    return this.#leaseIndex.size
  }

  /**
   * Records on disk that the container at `address` was seen alive, so that the agent can detect its disappearance
   * even after a restart. `by` is the directory or process tree in which the container's network namespace was found.
   */
  markSeenAlive(address: Address, by: string): void {
    const lease = this.#leaseIndex.leaseAt(address)
    if (!lease || lease.seenBy === by) return
    this.#leaseIndex.replace(lease, { ...lease, seenBy: by })
    // Save the fact that we have seen the container. A failed write is harmless, because we will see the container
    // again after a restart.
    this.#writes.add([{ type: 'seen', address, by }])
  }

  /** Adds details to a lease. Does nothing if the address has since been granted to another container. */
  addLeaseDetails(attachment: ContainerAttachment, address: Address, details: LeaseDetails): void {
    const before = this.#leaseIndex
      .leasesOf(attachment)
      .find((each) => each.address.text === address.text)
    const lease = before && { ...before, ...details }
    if (!lease || isDeepEqual(before, lease)) return
    this.#leaseIndex.replace(before, lease)
    // Do not wait for this write. If it fails, the agent rediscovers the lease's details after its next start.
    this.#writes.add([{ type: 'details', lease }])
  }

  releaseLease(lease: Lease): void {
    this.#release([lease], [])
  }

  countLeasesIn(subnet: Prefix): number {
    return this.#leaseIndex
      .allIncludingPending()
      .filter(({ address }) => containsAddress(subnet, address)).length
  }

  /** Releases all leases. Called when this node leaves the cluster, after which other nodes may claim its subnets. */
  releaseAll(): void {
    if (this.#leaseIndex.size > 0) this.#release(this.#leaseIndex.all(), [])
  }

  flush(): void {
    this.#writes.flush(this.#readError !== undefined)
  }

  isReserved(address: Address): boolean {
    return this.allocator.freeListFor(address)?.isReserved(address) ?? false
  }

  /**
   * Sets the function that looks up an address's previous container. The result is saved as part of the new lease, so
   * that it survives a crash.
   */
  setPreviousHolderLookup(find: FindFormerHolder): void {
    this.#findFormerHolder = find
  }

  /** Names the released leases whose containers may start again. Their addresses go to others last. */
  setReturnExpectation(mayReturn: (lease: Lease) => boolean): void {
    this.allocator.mayReturn = mayReturn
  }

  view(): IpamView {
    return this.#view
  }

  #makeView(): IpamView {
    const leaseIndex = this.#leaseIndex
    const subnets = () => this.allocator.activeFreeLists.map((free) => free.view())
    const reusedEarly = () => this.#earlyReuseCount
    return {
      get reusedEarly() {
        return reusedEarly()
      },
      get subnets() {
        return subnets()
      },
      leases: () => leaseIndex.all(),
      resting: () => this.allocator.releasedAddresses,
      of: (attachment) => leaseIndex.leasesOf(attachment),
      at: (address) => leaseIndex.leaseAt(address),
      lastAt: (address) => this.allocator.freeListFor(address)?.releasedAddresses.get(address.text),
    }
  }

  #grant(
    id: number,
    {
      request: { attachment, name, witness, mac, naming, workload },
      held,
      takes,
    }: { request: LeaseRequest; held: readonly Lease[]; takes: readonly AllocatedAddress[] },
  ): void {
    const sinceMs = this.#wallMs
    const leases = takes.flatMap(({ address, lastRelease }): Lease[] => {
      const subnet = this.allocator.freeListFor(address)?.subnet
      if (!subnet) return []
      const lease = { attachment, address, subnet, name, sinceMs, witness, seenBy: '', mac }
      const former = this.#findFormerHolder?.(address, lastRelease)
      return [
        {
          ...lease,
          ...(naming && { naming }),
          ...(workload && { workload }),
          ...(former && { former }),
        },
      ]
    })
    for (const lease of leases) this.#leaseIndex.beginGrant(lease)
    const resultingLeases = [...held, ...leases].sort(compareLeasesByAddress)
    const key = attachmentKey(attachment)
    const isEarly = ({ lastRelease }: AllocatedAddress) =>
      lastRelease !== undefined &&
      sinceMs - lastRelease.releasedAtMs < earlyReuseWindowMs &&
      attachmentKey(lastRelease.lease.attachment) !== key &&
      (name === '' || lastRelease.lease.name !== name)
    const commit = () => {
      this.#earlyReuseCount += takes.filter(isEarly).length
      this.#endGrant(leases)
    }
    const undo = () => this.#cancelGrant(takes)
    const changes = leases.map((lease) => ({ type: 'grant', lease }) as const)
    const waiting = [{ id, result: resultForGrantedLeases(resultingLeases) }]
    this.#writes.add(changes, { waiting, attachments: [key], resultingLeases, commit, undo })
  }

  #endGrant(leases: readonly Lease[]): void {
    const held = leases.filter((lease) => this.#leaseIndex.endGrant(lease))
    this.#newlyGranted.push(...held)
    const addresses = held.map(({ address }) => address)
    if (held.length > 0) this.#context.emit({ type: 'forget-neighbours', addresses })
    for (const lease of leases) {
      this.#context.emitToFeatures({ type: 'lease-granted', lease })
      this.#context.note({ code: 'lease-granted', ...noteFieldsOf(lease) })
    }
  }

  #cancelGrant(allocations: readonly AllocatedAddress[]): void {
    for (const { address } of allocations) this.#leaseIndex.cancelGrant(address)
    this.allocator.rollBack(allocations)
  }

  /**
   * Handles a repeated release request. The reply waits until the first release is on disk, because that write may
   * still fail.
   */
  #handleRepeatedRelease(
    id: number,
    attachment: ContainerAttachment,
    only: Address | undefined,
  ): void {
    const release = this.#writes.latestWriteFor(attachmentKey(attachment))
    const leaving = this.#leaseIndex
      .leasesBeingReleased(attachment)
      .filter(({ address }) => !only || address.text === only.text)
    const waiting = { id, result: resultForReleasedLeases(leaving) }
    if (release && leaving.length > 0) this.#writes.addWaiter(release, waiting)
    else this.#writes.sendReply(id, waiting.result)
  }

  #release(leases: readonly Lease[], waiting: readonly PendingLeaseReply[]): void {
    const releasedAtMs = this.#wallMs
    for (const lease of leases) this.#leaseIndex.beginRelease(lease)
    const commit = () => {
      for (const lease of leases) {
        this.#leaseIndex.endRelease(lease)
        this.allocator.release({ lease, releasedAtMs })
        this.#context.emitToFeatures({ type: 'lease-released', lease })
        this.#context.note({ code: 'lease-released', ...noteFieldsOf(lease) })
      }
    }
    const undo = () => {
      for (const lease of leases) this.#leaseIndex.cancelRelease(lease)
    }
    const attachments = leases.map(({ attachment }) => attachmentKey(attachment))
    const changes = leases.map(
      ({ address }) => ({ type: 'release', address, releasedAtMs }) as const,
    )
    this.#writes.add(changes, { waiting, attachments, commit, undo })
  }

  /**
   * Releases the CNI leases of an earlier boot, because no CNI container survives a reboot. Docker's leases remain:
   * Docker restarts its containers with the same addresses.
   */
  #releaseLeasesOfEarlierBoots(): void {
    const { bootId } = this.#context.config
    const isFromEarlierBoot = ({ attachment, witness }: Lease) =>
      attachment.door === 'cni' && witness.bootId !== '' && witness.bootId !== bootId
    const leases = bootId === '' ? [] : this.#leaseIndex.all().filter(isFromEarlierBoot)
    if (leases.length === 0) return
    this.#context.note({ code: 'leases-void', leases: leases.length })
    this.#release(leases, [])
  }

  get #wallMs(): number {
    return Math.round(this.#context.wallMs)
  }
}

const noStoredLeases: StoredLeases = { leases: [], resting: [] }

const noteFieldsOf = ({ attachment, address }: Lease) => ({ ...attachment, address: address.text })
