/** Limits the rate at which a peer may introduce new nodes, or send signatures that must be checked. */

import type { NodeId, RecordOrTombstone } from '../../core/records/record.ts'
import type { Millis } from '../../core/step/rng.ts'
import { TokenBucket, type TokenBucketRate } from '../../core/step/token-bucket.ts'
import type { ProblemReport } from '../../core/vocabulary/event.ts'
import type { Clock } from '../../ports/clock.ts'
import type { RateLimitOnSignatureChecks } from '../../wire/verified-entry-cache.ts'

export interface PeerRateLimits {
  /** The limit on signature checks, for node records, tombstones and credentials. Each check takes 75 us. */
  readonly signatureChecks: TokenBucketRate
  readonly newNodes: TokenBucketRate
  /** The limit on records and tombstones with an invalid signature. A correct agent never forwards those. */
  readonly forgeries: TokenBucketRate
  /** How long a peer is banned after exceeding the `forgeries` limit. */
  readonly banMs: Millis
}

export const peerRateLimits: PeerRateLimits = {
  signatureChecks: { burst: 8_192, perMinute: 8_192 },
  newNodes: { burst: 1_024, perMinute: 1_024 },
  forgeries: { burst: 3, perMinute: 3 },
  banMs: 60_000,
}

/**
 * Returns the higher rate limits that apply while this node joins the cluster.
 *
 * A joining node needs the whole cluster state at once, or it could claim a subnet that is taken. So the limits allow
 * one peer to send `nodesMax` records, plus the tombstones. Each tombstone costs two signature checks.
 */
export const rateLimitsWhileJoining = (nodesMax: number): PeerRateLimits => ({
  ...peerRateLimits,
  signatureChecks: {
    ...peerRateLimits.signatureChecks,
    burst: 9 * nodesMax + peerRateLimits.signatureChecks.burst,
  },
  newNodes: {
    ...peerRateLimits.newNodes,
    burst: 5 * nodesMax + peerRateLimits.newNodes.burst,
  },
})

/** The human-readable name of the limit that a peer exceeded. */
export type ExceededLimit = 'forged signatures' | 'new nodes' | 'signatures to check'

export interface PeerRateLimitingDeps {
  readonly clock: Clock
  readonly isKnownNode: (node: NodeId) => boolean
  readonly isJoining: () => boolean
  readonly nodesMax: number
  readonly report: (report: ProblemReport) => void
}

export class PeerRateLimiter implements RateLimitOnSignatureChecks {
  readonly #deps: PeerRateLimitingDeps
  readonly #onLimitExceeded: (excess: ExceededLimit) => void
  readonly #limits: PeerRateLimits
  readonly #signatureChecks: TokenBucket
  readonly #newNodes: TokenBucket
  readonly #forgeries: TokenBucket
  #bannedUntil: Millis = Number.NEGATIVE_INFINITY

  constructor(
    deps: PeerRateLimitingDeps,
    limits: PeerRateLimits,
    onLimitExceeded: (excess: ExceededLimit) => void,
  ) {
    this.#deps = deps
    this.#onLimitExceeded = onLimitExceeded
    this.#limits = limits
    this.#signatureChecks = new TokenBucket(limits.signatureChecks)
    this.#newNodes = new TokenBucket(limits.newNodes)
    this.#forgeries = new TokenBucket(limits.forgeries)
  }

  get isBanned(): boolean {
    return this.#deps.clock.now() < this.#bannedUntil
  }

  mayVerify({ origin }: RecordOrTombstone, signatures: number): boolean {
    const now = this.#deps.clock.now()
    if (now < this.#bannedUntil) return false
    if (!this.#deps.isKnownNode(origin) && !this.#newNodes.tryTake(1, now)) {
      this.#onLimitExceeded('new nodes')
      return false
    }
    return this.#trySpendChecks(signatures, now)
  }

  /**
   * Charges the peer for verifying `count` operator-signed credentials. Returns false if the peer is over its limit.
   */
  mayCheckCredentials(count: number): boolean {
    return !this.isBanned && this.#trySpendChecks(count, this.#deps.clock.now())
  }

  recordForgery(): void {
    const now = this.#deps.clock.now()
    if (this.#forgeries.tryTake(1, now)) return
    this.#bannedUntil = now + this.#limits.banMs
    this.#onLimitExceeded('forged signatures')
  }

  #trySpendChecks(signatures: number, now: Millis): boolean {
    const may = this.#signatureChecks.tryTake(signatures, now)
    if (!may) this.#onLimitExceeded('signatures to check')
    return may
  }
}
