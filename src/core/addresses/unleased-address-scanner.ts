/**
 * Finds running containers that have no lease, because this host's state was lost or restored from an older copy. Each
 * such container gets a placeholder lease, which protects its address until the container exits.
 */

import { type Address, address } from '../ip/address.ts'
import { countUsableAddresses, gatewayOf } from '../ip/pool.ts'
import type { Prefix } from '../ip/prefix.ts'
import type { NeighbourQuery, NeighbourScanResult } from '../kernel/route.ts'
import type { AgentContext } from '../step/agent-context.ts'
import { type Backoff, backoffMs } from '../step/backoff.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import { type CommandRefusal, refusalResult } from '../vocabulary/effect.ts'
import type { Ipam } from './ipam.ts'

/**
 * Limit on addresses probed per scan, to avoid filling the kernel's neighbour table. That table holds 1,024 entries and
 * is shared with other interfaces.
 */
const probesPerScanMax = 400
/**
 * Subnets with more addresses than this are not scanned for containers that lack a lease. The scan would take minutes,
 * and address collisions are rare in large subnets anyway.
 */
const scannedSubnetSizeMax = 4_096n
/**
 * How long after startup lease requests may wait for the scan that finds containers without a lease. If the scan is
 * still running at the deadline, the requests are refused. Even the largest subnet is scanned in a third of this time.
 */
const requestTimeoutMs = 25_000
const scanBackoff: Backoff = { minMs: 250, maxMs: 10_000 }

export class UnleasedAddressScanner {
  /** The subnets that are being searched for containers without a lease. */
  subnetsBeingSearched: readonly Prefix[] = []
  readonly #context: AgentContext
  readonly #ipam: Ipam
  readonly #timer: Timer
  /**
   * The progress of the startup search for addresses that are in use without a lease. `comparing` matches the bridge's
   * ports with the leases. `searching` scans the subnets, and runs only if some port has no lease.
   */
  #stage: 'unread' | 'comparing' | 'searching' | 'done' = 'unread'
  #pendingQueries: NeighbourQuery[] = []
  /** The bridge ports that have not been matched to a lease yet. */
  #unmatchedPorts: readonly number[] | undefined
  #foundAddresses: Address[] = []
  /** When the next scan may start. Infinity while one runs. */
  #nextScanAt: Millis = 0
  #failures = 0
  readonly #waitingRequests: ((refusal?: CommandRefusal) => void)[] = []

  constructor(context: AgentContext, ipam: Ipam) {
    this.#context = context
    this.#ipam = ipam
    this.#timer = context.createTimer('search', () => context.wake('leases'))
  }

  /**
   * Calls `request` once all addresses in use are known, or with a refusal after a timeout. Requests run in order of
   * arrival.
   */
  whenAddressesKnown(request: (refusal?: CommandRefusal) => void): void {
    if (this.#stage === 'done') return request()
    this.#waitingRequests.push(request)
    this.#context.wake('leases')
  }

  /**
   * Starts looking for containers without a lease. `bridgeSubnets` lists the subnets that containers on the bridge may
   * be using.
   */
  start(bridgeSubnets: readonly Prefix[]): void {
    this.subnetsBeingSearched = bridgeSubnets.filter(
      (subnet) => countUsableAddresses(subnet) <= scannedSubnetSizeMax,
    )
    if (this.subnetsBeingSearched.length === 0 || this.#ipam.isUnreadable) return this.#finish()
    this.#stage = 'comparing'
    this.#pendingQueries = this.#ipam
      .view()
      .leases()
      .map(({ address, subnet }) => ({ address, from: gatewayOf(subnet) }))
    this.#context.wake('subnets', 'leases')
  }

  flush(): void {
    if (this.#stage === 'done') return
    const { now, startedAt } = this.#context
    if (now < startedAt + requestTimeoutMs) this.#timer.dueBy(startedAt + requestTimeoutMs)
    else for (const request of this.#waitingRequests.splice(0)) request(refusalWhileSearching)
    // Let pending lease writes finish before scanning the bridge. They may be freeing addresses that the scan will
    // need to lease again.
    if (this.#stage === 'unread' || this.#ipam.isWriting) return
    if (now < this.#nextScanAt) return this.#timer.dueBy(this.#nextScanAt)
    this.#nextScanAt = Number.POSITIVE_INFINITY
    this.#context.emit({
      type: 'scan-bridge',
      questions: this.#pendingQueries.slice(0, probesPerScanMax),
    })
  }

  /** Handles the result of a bridge scan. `scan` is undefined if the scan failed, in which case it is retried. */
  handleScanResult(scan: NeighbourScanResult | undefined): void {
    this.#failures = scan ? 0 : this.#failures + 1
    this.#nextScanAt = scan ? 0 : this.#context.now + backoffMs(scanBackoff, this.#failures)
    this.#context.wake('leases')
    if (!scan) return this.#report()
    const { answering, silentPorts } = scan
    this.#pendingQueries.splice(0, probesPerScanMax)
    if (this.#stage === 'searching') this.#foundAddresses.push(...answering)
    this.#unmatchedPorts = silentPorts.filter(
      (port) => this.#unmatchedPorts?.includes(port) ?? true,
    )
    // Stop as soon as every bridge port is matched to a lease. Probes are costly, because each is broadcast to all
    // containers.
    if (this.#stage === 'comparing' && this.#unmatchedPorts.length === 0) return this.#finish()
    if (this.#pendingQueries.length > 0) return
    if (this.#stage === 'searching') return this.#finish()
    this.#stage = 'searching'
    this.#pendingQueries = this.subnetsBeingSearched.flatMap((subnet) =>
      this.#queriesForUnleasedIn(subnet),
    )
    this.#report()
  }

  #finish(): void {
    const found = this.#foundAddresses.splice(0)
    if (found.length > 0) {
      this.#ipam.createPlaceholderLeases(found, this.subnetsBeingSearched)
      this.#context.note({ code: 'leases-found', addresses: found.length })
    }
    this.#stage = 'done'
    this.subnetsBeingSearched = []
    this.#report()
    this.#timer.dueAt(Number.POSITIVE_INFINITY)
    this.#context.wake('subnets', 'leases')
    for (const request of this.#waitingRequests.splice(0)) request()
  }

  #report(): void {
    const prefixes = this.subnetsBeingSearched.map(({ text }) => text)
    this.#context.reportProblems(
      'unleased',
      prefixes.length > 0 && { code: 'leases-sought', prefixes },
    )
  }

  #queriesForUnleasedIn(subnet: Prefix): NeighbourQuery[] {
    const from = gatewayOf(subnet)
    const containerAddresses = Array.from(
      { length: Number(countUsableAddresses(subnet)) - 1 },
      (_, at) => address(subnet.family, from.value + BigInt(at) + 1n),
    )
    const unknown = containerAddresses.filter((each) => !this.#ipam.isTaken(each))
    return unknown.map((each) => ({ address: each, from }))
  }
}

const refusalWhileSearching = refusalResult(
  'no-subnet',
  'the agent does not know yet which addresses are in use on the bridge: try again; starling status says why',
)
