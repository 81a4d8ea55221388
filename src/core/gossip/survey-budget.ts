/**
 * Limits the health queries of the whole cluster.
 *
 * Every node sees every query, so all nodes have about the same budget. A node starts a query only if its budget
 * shows that the others will answer.
 */

import type { Millis } from '../step/rng.ts'
import { TokenBucket } from '../step/token-bucket.ts'

export const queryRateLimit = { burst: 32, perMinute: 240 }
/**
 * The tokens that a node leaves, for queries that it has not seen yet. A node that has a recent survey to fall back on
 * leaves more, so that the nodes without one go first.
 */
const reserve = { urgent: 8, spare: 20 }
/** For this long after another node's query, further ones are expected. */
const contentionMs = 60_000

export class SurveyBudget {
  readonly #bucket = new TokenBucket(queryRateLimit)
  #answeredAt: Millis = Number.NEGATIVE_INFINITY
  #exceededAt: Millis = Number.NEGATIVE_INFINITY

  /** Charges another node's query. Returns false if it must be ignored. */
  tryAnswer(now: Millis): boolean {
    const isAllowed = this.#bucket.tryTake(1, now)
    if (isAllowed) this.#answeredAt = now
    else this.#exceededAt = now
    return isAllowed
  }

  /** Charges a query of this node. Returns false if it must not start. */
  tryStart(need: keyof typeof reserve, now: Millis): boolean {
    return this.#bucket.tokensAt(now) > reserve[need] && this.#bucket.tryTake(1, now)
  }

  isContended(now: Millis): boolean {
    return now - this.#answeredAt < contentionMs
  }

  /** True if the cluster has had more queries than the limit allows. */
  wasExceededSince(at: Millis): boolean {
    return this.#exceededAt >= at
  }
}
