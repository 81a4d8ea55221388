/**
 * Finds running containers that have no lease, because this host's state was lost or restored from an older copy. Each
 * such container gets a placeholder lease, which protects its address until the container exits.
 */

import { type CommandRefusal, refusalResult } from '../effect.ts'
import { type Address, address } from '../ip/address.ts'
import { countUsableAddresses, gatewayOf } from '../ip/pool.ts'
import type { Prefix } from '../ip/prefix.ts'
import type { NeighbourQuery, NeighbourScanResult } from '../kernel/route.ts'
import { type Backoff, backoffMs } from '../step/backoff.ts'
import type { AgentContext } from '../step/context.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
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
const sizeMax = 4_096n
/**
 * At startup, lease requests wait while the agent searches for containers without a lease. If the search is still
 * running this long after startup, the requests are refused. Even the largest subnet takes only a third of this time
 * to search.
 */
const requestTimeoutMs = 25_000
const scanBackoff: Backoff = { minMs: 250, maxMs: 10_000 }

export class UnleasedAddressScanner {
  /** The subnets that are being searched for containers without a lease. */
  subnets: readonly Prefix[] = []
  readonly #context: AgentContext
  readonly #ipam: Ipam
  readonly #timer: Timer
  /**
   * The progress of the startup search for addresses that are in use without a lease. `comparing` matches the bridge's
   * ports with the leases. `searching` scans the subnets, and runs only if some port has no lease.
   */
  #stage: 'unread' | 'comparing' | 'searching' | 'done' = 'unread'
  #open: NeighbourQuery[] = []
  /** The bridge ports whose containers have not been found among the leases yet. */
  #unmatchedPorts: readonly number[] | undefined
  #found: Address[] = []
  /** When the next scan may start. Infinity while one runs. */
  #scanAt: Millis = 0
  #failures = 0
  readonly #waiting: ((refusal?: CommandRefusal) => void)[] = []

  constructor(context: AgentContext, ipam: Ipam) {
    this.#context = context
    this.#ipam = ipam
    this.#timer = context.timer('search', () => context.wake('leases'))
  }

  /**
   * Calls `request` once all addresses in use are known, or with a refusal after a timeout. Requests run in order of
   * arrival.
   */
  whenKnown(request: (refusal?: CommandRefusal) => void): void {
    if (this.#stage === 'done') return request()
    this.#waiting.push(request)
    this.#context.wake('leases')
  }

  /**
   * Starts looking for containers without a lease. `served` lists the subnets that containers on the bridge may be
   * using.
   */
  start(served: readonly Prefix[]): void {
    this.subnets = served.filter((subnet) => countUsableAddresses(subnet) <= sizeMax)
    if (this.subnets.length === 0 || this.#ipam.isUnreadable) return this.#finish()
    this.#stage = 'comparing'
    this.#open = this.#ipam
      .view()
      .leases()
      .map(({ address, subnet }) => ({ address, from: gatewayOf(subnet) }))
    this.#context.wake('subnets', 'leases')
  }

  flush(): void {
    if (this.#stage === 'done') return
    const { now, startedAt } = this.#context
    if (now < startedAt + requestTimeoutMs) this.#timer.dueBy(startedAt + requestTimeoutMs)
    else for (const request of this.#waiting.splice(0)) request(stillSearching)
    // Wait for pending lease writes before scanning the bridge for containers that have no lease. The writes may be
    // releasing leases from before a reboot. An address found by the scan cannot get a new lease until its old one is
    // gone.
    if (this.#stage === 'unread' || this.#ipam.isWriting) return
    if (now < this.#scanAt) return this.#timer.dueBy(this.#scanAt)
    this.#scanAt = Number.POSITIVE_INFINITY
    this.#context.emit({ type: 'scan-bridge', questions: this.#open.slice(0, probesPerScanMax) })
  }

  /** Handles the result of a bridge scan. `scan` is undefined if the scan failed, in which case it is retried. */
  scanned(scan: NeighbourScanResult | undefined): void {
    this.#failures = scan ? 0 : this.#failures + 1
    this.#scanAt = scan ? 0 : this.#context.now + backoffMs(scanBackoff, this.#failures)
    this.#context.wake('leases')
    if (!scan) return this.#report()
    const { answering, silentPorts } = scan
    this.#open.splice(0, probesPerScanMax)
    if (this.#stage === 'searching') this.#found.push(...answering)
    this.#unmatchedPorts = silentPorts.filter(
      (port) => this.#unmatchedPorts?.includes(port) ?? true,
    )
    // Stop as soon as every bridge port is matched to a lease. Probes are costly, because each is broadcast to all
    // containers.
    if (this.#stage === 'comparing' && this.#unmatchedPorts.length === 0) return this.#finish()
    if (this.#open.length > 0) return
    if (this.#stage === 'searching') return this.#finish()
    this.#stage = 'searching'
    this.#open = this.subnets.flatMap((subnet) => this.#unknownIn(subnet))
    this.#report()
  }

  #finish(): void {
    const found = this.#found.splice(0)
    if (found.length > 0) {
      this.#ipam.rebuild(found, this.subnets)
      this.#context.note({ code: 'leases-found', addresses: found.length })
    }
    this.#stage = 'done'
    this.subnets = []
    this.#report()
    this.#timer.dueAt(Number.POSITIVE_INFINITY)
    this.#context.wake('subnets', 'leases')
    for (const request of this.#waiting.splice(0)) request()
  }

  #report(): void {
    const prefixes = this.subnets.map(({ text }) => text)
    this.#context.report('unleased', prefixes.length > 0 && { code: 'leases-sought', prefixes })
  }

  #unknownIn(subnet: Prefix): NeighbourQuery[] {
    const from = gatewayOf(subnet)
    const behind = Array.from({ length: Number(countUsableAddresses(subnet)) - 1 }, (_, at) =>
      address(subnet.family, from.value + BigInt(at) + 1n),
    )
    const unknown = behind.filter((each) => !this.#ipam.isTaken(each))
    return unknown.map((each) => ({ address: each, from }))
  }
}

const stillSearching = refusalResult(
  'no-subnet',
  'the agent does not know yet which addresses are in use on the bridge: try again; starling status says why',
)
