/**
 * Assigns a rate limiter, called an account, to each peer. Each known node has its own account. Unknown nodes share
 * one account per IP address.
 */

import QuickLRU from 'quick-lru'
import type { NodeId } from '../../core/records/record.ts'
import type { Millis } from '../../core/step/rng.ts'
import {
  type ExceededLimit,
  PeerRateLimiter,
  type PeerRateLimitingDeps,
  peerRateLimits,
  rateLimitsWhileJoining,
} from './peer-rate-limiter.ts'

/** The maximum number of per-peer rate limiters. Beyond it, the least recently used limiter is discarded. */
const limitersMax = 4_096

/** Limit on the number of flooding peers reported at once, because an attacker may use many addresses. */
const reportedPeersMax = 16
/** A flood is considered over once the peer has stayed within its limits for this long. */
const floodQuietPeriodMs = 60_000

export class RateLimitersByPeer {
  readonly #deps: PeerRateLimitingDeps
  readonly #limiters = new QuickLRU<string, PeerRateLimiter>({ maxSize: limitersMax })
  /** Maps each peer that was reported for flooding to the time when it last exceeded a rate limit. */
  readonly #lastExceededAt = new Map<string, Millis>()
  /**
   * For each peer that is reported as flooding, a timer clears the report once the flood is over. This map holds the
   * functions that cancel those timers.
   */
  readonly #timerCancellers = new Map<string, () => void>()

  constructor(deps: PeerRateLimitingDeps) {
    this.#deps = deps
  }

  stop(): void {
    for (const cancel of this.#timerCancellers.values()) cancel()
  }

  limiterFor(peer: NodeId, address: string): PeerRateLimiter {
    const key = this.#deps.isKnownNode(peer) ? peer : address
    const known = this.#limiters.get(key)
    if (known) return known
    const subject = key === address ? address : `${peer} at ${address}`
    const { isJoining, nodesMax } = this.#deps
    const limits = isJoining() ? rateLimitsWhileJoining(nodesMax) : peerRateLimits
    const rateLimiter = new PeerRateLimiter(this.#deps, limits, (excess) =>
      this.#handleLimitExceeded(subject, excess),
    )
    this.#limiters.set(key, rateLimiter)
    return rateLimiter
  }

  #handleLimitExceeded(subject: string, excess: ExceededLimit): void {
    const { clock, report } = this.#deps
    const isReported = this.#lastExceededAt.has(subject)
    if (!isReported && this.#lastExceededAt.size >= reportedPeersMax) return
    this.#lastExceededAt.set(subject, clock.now())
    if (isReported) return
    report({ code: 'peer-flooding', subject, reason: excess, active: true })
    this.#scheduleFloodEnd(subject)
  }

  #scheduleFloodEnd(subject: string): void {
    const { clock, report } = this.#deps
    const at = (this.#lastExceededAt.get(subject) ?? 0) + floodQuietPeriodMs
    const cancel = clock.schedule(at, () => {
      this.#timerCancellers.delete(subject)
      if ((this.#lastExceededAt.get(subject) ?? 0) + floodQuietPeriodMs > at)
        return this.#scheduleFloodEnd(subject)
      this.#lastExceededAt.delete(subject)
      report({ code: 'peer-flooding', subject, reason: '', active: false })
    })
    this.#timerCancellers.set(subject, cancel)
  }
}
