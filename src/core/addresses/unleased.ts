/**
 * Finds running containers without a lease, because this host's state was lost or is older than they are. Each gets a
 * lease without a name, which protects its address until it ends.
 */

import { type Refused, refuse } from '../effect.ts'
import { type Address, address } from '../ip/address.ts'
import { gatewayOf, usableAddresses } from '../ip/pool.ts'
import type { Prefix } from '../ip/prefix.ts'
import type { BridgeScan, NeighbourQuestion } from '../kernel/route.ts'
import { type Backoff, backoffMs } from '../step/backoff.ts'
import type { Context } from '../step/context.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import type { Ipam } from './ipam.ts'

/** The kernel's neighbour table holds 1,024 entries and is shared with other links. */
const askedMax = 400
/** In a larger subnet a search would take minutes, and new containers rarely get a forgotten address anyway. */
const sizeMax = 4_096n
/** How long requests wait. A search of the largest subnet takes a third of this. */
const patienceMs = 25_000
const scanBackoff: Backoff = { minMs: 250, maxMs: 10_000 }

export class Unleased {
  /** The subnets that are being searched. */
  subnets: readonly Prefix[] = []
  readonly #context: Context
  readonly #ipam: Ipam
  readonly #timer: Timer
  /** Each start compares the bridge's ports with the leases, and searches only if a port has none. */
  #stage: 'unread' | 'comparing' | 'searching' | 'done' = 'unread'
  #open: NeighbourQuestion[] = []
  /** The ports behind which no leased address has answered so far. */
  #strangers: readonly number[] | undefined
  #found: Address[] = []
  /** When the next scan may start. Infinity while one runs. */
  #scanAt: Millis = 0
  #failures = 0
  readonly #waiting: ((refusal?: Refused) => void)[] = []

  constructor(context: Context, ipam: Ipam) {
    this.#context = context
    this.#ipam = ipam
    this.#timer = context.timer('search', () => context.wake('leases'))
  }

  /** Calls back, in order, once all addresses in use are known. If that takes too long, it passes a refusal. */
  whenKnown(request: (refusal?: Refused) => void): void {
    if (this.#stage === 'done') return request()
    this.#waiting.push(request)
    this.#context.wake('leases')
  }

  /** `served`: the subnets that containers may use on the bridge. */
  start(served: readonly Prefix[]): void {
    this.subnets = served.filter((subnet) => usableAddresses(subnet) <= sizeMax)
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
    if (now < startedAt + patienceMs) this.#timer.dueBy(startedAt + patienceMs)
    else for (const request of this.#waiting.splice(0)) request(stillSearching)
    // Leases that a reboot ended must be free before others can take their place.
    if (this.#stage === 'unread' || this.#ipam.isWriting) return
    if (now < this.#scanAt) return this.#timer.dueBy(this.#scanAt)
    this.#scanAt = Number.POSITIVE_INFINITY
    this.#context.emit({ type: 'scan-bridge', questions: this.#open.slice(0, askedMax) })
  }

  /** A scan that failed has no result, and is repeated. */
  scanned(scan: BridgeScan | undefined): void {
    this.#failures = scan ? 0 : this.#failures + 1
    this.#scanAt = scan ? 0 : this.#context.now + backoffMs(scanBackoff, this.#failures)
    this.#context.wake('leases')
    if (!scan) return this.#report()
    const { answering, silentPorts } = scan
    this.#open.splice(0, askedMax)
    if (this.#stage === 'searching') this.#found.push(...answering)
    this.#strangers = silentPorts.filter((port) => this.#strangers?.includes(port) ?? true)
    // Each question is a broadcast to all containers, so none is sent in vain.
    if (this.#stage === 'comparing' && this.#strangers.length === 0) return this.#finish()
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

  #unknownIn(subnet: Prefix): NeighbourQuestion[] {
    const from = gatewayOf(subnet)
    const behind = Array.from({ length: Number(usableAddresses(subnet)) - 1 }, (_, at) =>
      address(subnet.family, from.value + BigInt(at) + 1n),
    )
    const unknown = behind.filter((each) => !this.#ipam.isTaken(each))
    return unknown.map((each) => ({ address: each, from }))
  }
}

const stillSearching = refuse(
  'no-subnet',
  'the agent does not know yet which addresses are in use on the bridge: try again; starling status says why',
)
