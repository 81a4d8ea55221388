/**
 * Rate-limits the work that each peer can cause. Each known node has its own account. Unknown nodes share one account
 * per address.
 */

import QuickLRU from 'quick-lru'
import type { ProblemReport } from '../../core/event.ts'
import type { Body, NodeId } from '../../core/records/record.ts'
import { Bucket, type Rate } from '../../core/step/bucket.ts'
import type { Millis } from '../../core/step/rng.ts'
import type { Clock } from '../../ports/clock.ts'
import type { SignatureLimit } from '../../wire/verified.ts'

export interface Allowances {
  /** Signature checks on entries and credentials. Each check takes 75 us. */
  readonly checks: Rate
  readonly identities: Rate
  /** Entries with an invalid signature. A correct agent never forwards such entries. */
  readonly forgeries: Rate
  /** How long a peer is banned after exceeding the `forgeries` limit. */
  readonly banMs: Millis
}

export const allowances: Allowances = {
  checks: { burst: 8_192, perMinute: 8_192 },
  identities: { burst: 1_024, perMinute: 1_024 },
  forgeries: { burst: 3, perMinute: 3 },
  banMs: 60_000,
}

/**
 * The higher limits that apply while this node joins. A joining node treats the first response as the state of the
 * whole cluster: it claims a subnet that appears free, and removes routes to missing nodes. So no part of that response
 * may be dropped. A cluster has up to `nodesMax` nodes, and twice as many tombstones and fences (records of freed
 * prefixes), with two signatures each.
 */
export const allowancesOfJoining = (nodesMax: number): Allowances => ({
  ...allowances,
  checks: { ...allowances.checks, burst: 9 * nodesMax + allowances.checks.burst },
  identities: { ...allowances.identities, burst: 5 * nodesMax + allowances.identities.burst },
})

/** Beyond this many accounts, the least recently used account is discarded. */
const accountsMax = 4_096

/** The human-readable name of the limit that a peer exceeded. */
type Excess = 'forged signatures' | 'new nodes' | 'signatures to check'

export class Account implements SignatureLimit {
  readonly #host: AccountsHost
  readonly #exceeds: (excess: Excess) => void
  readonly #allowances: Allowances
  readonly #checks: Bucket
  readonly #identities: Bucket
  readonly #forgeries: Bucket
  #bannedUntil: Millis = Number.NEGATIVE_INFINITY

  constructor(host: AccountsHost, given: Allowances, exceeds: (excess: Excess) => void) {
    this.#host = host
    this.#exceeds = exceeds
    this.#allowances = given
    this.#checks = new Bucket(given.checks)
    this.#identities = new Bucket(given.identities)
    this.#forgeries = new Bucket(given.forgeries)
  }

  get isBanned(): boolean {
    return this.#host.clock.now() < this.#bannedUntil
  }

  mayCheck({ origin }: Body, signatures: number): boolean {
    const now = this.#host.clock.now()
    if (now < this.#bannedUntil) return false
    if (!this.#host.knows(origin) && !this.#identities.use(1, now)) {
      this.#exceeds('new nodes')
      return false
    }
    return this.#mayCheck(signatures, now)
  }

  /**
   * Charges the peer for verifying `count` operator-signed credentials. Returns false if the peer is over its limit.
   */
  mayBringSigned(count: number): boolean {
    return !this.isBanned && this.#mayCheck(count, this.#host.clock.now())
  }

  noteForgery(): void {
    const now = this.#host.clock.now()
    if (this.#forgeries.use(1, now)) return
    this.#bannedUntil = now + this.#allowances.banMs
    this.#exceeds('forged signatures')
  }

  #mayCheck(signatures: number, now: Millis): boolean {
    const may = this.#checks.use(signatures, now)
    if (!may) this.#exceeds('signatures to check')
    return may
  }
}

export interface AccountsHost {
  readonly clock: Clock
  readonly knows: (node: NodeId) => boolean
  readonly joins: () => boolean
  readonly nodesMax: number
  readonly report: (report: ProblemReport) => void
}

/** Limit on the number of flooding peers reported at once, because an attacker may use many addresses. */
const reportedMax = 16
/** A flood is considered over once the peer has stayed within its limits for this long. */
const overMs = 60_000

export class Accounts {
  readonly #host: AccountsHost
  readonly #accounts = new QuickLRU<string, Account>({ maxSize: accountsMax })
  /** When each reported peer last exceeded a limit. */
  readonly #lastAt = new Map<string, Millis>()
  /** For each reported peer, a function that cancels the timer that clears the problem. */
  readonly #cancels = new Map<string, () => void>()

  constructor(host: AccountsHost) {
    this.#host = host
  }

  stop(): void {
    for (const cancel of this.#cancels.values()) cancel()
  }

  of(peer: NodeId, address: string): Account {
    const key = this.#host.knows(peer) ? peer : address
    const known = this.#accounts.get(key)
    if (known) return known
    const subject = key === address ? address : `${peer} at ${address}`
    const { joins, nodesMax } = this.#host
    const given = joins() ? allowancesOfJoining(nodesMax) : allowances
    const account = new Account(this.#host, given, (excess) => this.#exceeded(subject, excess))
    this.#accounts.set(key, account)
    return account
  }

  #exceeded(subject: string, excess: Excess): void {
    const { clock, report } = this.#host
    const isReported = this.#lastAt.has(subject)
    if (!isReported && this.#lastAt.size >= reportedMax) return
    this.#lastAt.set(subject, clock.now())
    if (isReported) return
    report({ code: 'peer-flooding', subject, reason: excess, active: true })
    this.#endLater(subject)
  }

  #endLater(subject: string): void {
    const { clock, report } = this.#host
    const at = (this.#lastAt.get(subject) ?? 0) + overMs
    const cancel = clock.schedule(at, () => {
      this.#cancels.delete(subject)
      if ((this.#lastAt.get(subject) ?? 0) + overMs > at) return this.#endLater(subject)
      this.#lastAt.delete(subject)
      report({ code: 'peer-flooding', subject, reason: '', active: false })
    })
    this.#cancels.set(subject, cancel)
  }
}
