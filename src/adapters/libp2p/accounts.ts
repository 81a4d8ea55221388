/**
 * Rate-limits the work that each peer can cause. Each known node has its own rate limiter, called an account. Unknown
 * nodes share one account per IP address.
 */

import QuickLRU from 'quick-lru'
import type { ProblemReport } from '../../core/event.ts'
import type { NodeId, RecordOrTombstone } from '../../core/records/record.ts'
import { TokenBucket, type TokenBucketRate } from '../../core/step/bucket.ts'
import type { Millis } from '../../core/step/rng.ts'
import type { Clock } from '../../ports/clock.ts'
import type { RateLimitOnSignatureChecks } from '../../wire/verified.ts'

export interface PeerRateLimits {
  /** The limit on signature checks, for node records, tombstones and credentials. Each check takes 75 us. */
  readonly checks: TokenBucketRate
  readonly identities: TokenBucketRate
  /** The limit on records and tombstones with an invalid signature. A correct agent never forwards those. */
  readonly forgeries: TokenBucketRate
  /** How long a peer is banned after exceeding the `forgeries` limit. */
  readonly banMs: Millis
}

export const peerRateLimits: PeerRateLimits = {
  checks: { burst: 8_192, perMinute: 8_192 },
  identities: { burst: 1_024, perMinute: 1_024 },
  forgeries: { burst: 3, perMinute: 3 },
  banMs: 60_000,
}

/**
 * Returns the higher per-peer rate limits that apply while this node joins the cluster.
 *
 * A joining node must receive the whole cluster state in a peer's first response, or it could claim a subnet that is
 * taken. The limits therefore allow for `nodesMax` node records. They also allow for the entries that mark removed
 * nodes and freed prefixes, which have two signatures each.
 */
export const rateLimitsWhileJoining = (nodesMax: number): PeerRateLimits => ({
  ...peerRateLimits,
  checks: { ...peerRateLimits.checks, burst: 9 * nodesMax + peerRateLimits.checks.burst },
  identities: {
    ...peerRateLimits.identities,
    burst: 5 * nodesMax + peerRateLimits.identities.burst,
  },
})

/** The maximum number of per-peer rate limiters. Beyond it, the least recently used limiter is discarded. */
const accountsMax = 4_096

/** The human-readable name of the limit that a peer exceeded. */
type Excess = 'forged signatures' | 'new nodes' | 'signatures to check'

export class PeerRateLimiter implements RateLimitOnSignatureChecks {
  readonly #deps: RateLimitersByPeerDeps
  readonly #exceeds: (excess: Excess) => void
  readonly #allowances: PeerRateLimits
  readonly #checks: TokenBucket
  readonly #identities: TokenBucket
  readonly #forgeries: TokenBucket
  #bannedUntil: Millis = Number.NEGATIVE_INFINITY

  constructor(
    deps: RateLimitersByPeerDeps,
    given: PeerRateLimits,
    exceeds: (excess: Excess) => void,
  ) {
    this.#deps = deps
    this.#exceeds = exceeds
    this.#allowances = given
    this.#checks = new TokenBucket(given.checks)
    this.#identities = new TokenBucket(given.identities)
    this.#forgeries = new TokenBucket(given.forgeries)
  }

  get isBanned(): boolean {
    return this.#deps.clock.now() < this.#bannedUntil
  }

  mayCheck({ origin }: RecordOrTombstone, signatures: number): boolean {
    const now = this.#deps.clock.now()
    if (now < this.#bannedUntil) return false
    if (!this.#deps.knows(origin) && !this.#identities.use(1, now)) {
      this.#exceeds('new nodes')
      return false
    }
    return this.#mayCheck(signatures, now)
  }

  /**
   * Charges the peer for verifying `count` operator-signed credentials. Returns false if the peer is over its limit.
   */
  mayCheckCredentials(count: number): boolean {
    return !this.isBanned && this.#mayCheck(count, this.#deps.clock.now())
  }

  noteForgery(): void {
    const now = this.#deps.clock.now()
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

export interface RateLimitersByPeerDeps {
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

export class RateLimitersByPeer {
  readonly #deps: RateLimitersByPeerDeps
  readonly #accounts = new QuickLRU<string, PeerRateLimiter>({ maxSize: accountsMax })
  /** Maps each peer that was reported for flooding to the time when it last exceeded a rate limit. */
  readonly #lastAt = new Map<string, Millis>()
  /**
   * For each peer that is reported as flooding, a timer clears the report once the flood is over. This map holds the
   * functions that cancel those timers.
   */
  readonly #cancels = new Map<string, () => void>()

  constructor(deps: RateLimitersByPeerDeps) {
    this.#deps = deps
  }

  stop(): void {
    for (const cancel of this.#cancels.values()) cancel()
  }

  of(peer: NodeId, address: string): PeerRateLimiter {
    const key = this.#deps.knows(peer) ? peer : address
    const known = this.#accounts.get(key)
    if (known) return known
    const subject = key === address ? address : `${peer} at ${address}`
    const { joins, nodesMax } = this.#deps
    const given = joins() ? rateLimitsWhileJoining(nodesMax) : peerRateLimits
    const account = new PeerRateLimiter(this.#deps, given, (excess) =>
      this.#exceeded(subject, excess),
    )
    this.#accounts.set(key, account)
    return account
  }

  #exceeded(subject: string, excess: Excess): void {
    const { clock, report } = this.#deps
    const isReported = this.#lastAt.has(subject)
    if (!isReported && this.#lastAt.size >= reportedMax) return
    this.#lastAt.set(subject, clock.now())
    if (isReported) return
    report({ code: 'peer-flooding', subject, reason: excess, active: true })
    this.#endLater(subject)
  }

  #endLater(subject: string): void {
    const { clock, report } = this.#deps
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
