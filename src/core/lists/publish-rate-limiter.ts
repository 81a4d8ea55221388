/**
 * Rate-limits how often this node publishes changes to its container lists.
 *
 * In a quiet cluster, this node may publish five times a second. When many changes arrive from other nodes, this node
 * slows down to its fair share of a cluster-wide limit.
 *
 * A token bucket allows short bursts. Its last tokens are reserved for announcing that a container has stopped.
 */

import type { NodeId } from '../records/record.ts'
import type { Millis, Rng } from '../step/rng.ts'
import { TokenBucket } from '../step/token-bucket.ts'

/**
 * How urgent a change to a container list is.
 * - `urgent`: other hosts send traffic to the wrong place, for example to a container that has stopped.
 * - `normal`: other hosts are missing something new.
 * - `low`: other hosts have stale data that does no harm.
 */
export type PublishUrgency = 'urgent' | 'normal' | 'low'

/** How many changes to its container lists a node may publish in a row without delay, for each level of urgency. */
const burstSizeByUrgency: Readonly<Record<PublishUrgency, number>> = {
  urgent: 8,
  normal: 5,
  low: 2,
}
const publishIntervalMsMin = 200
/**
 * The cluster-wide rate of container updates, per second. Nodes begin to throttle at `low`, and throttle fully at
 * `max`, which is just under the gossip rate limit.
 */
const loadThresholds = { low: 25, max: 50 }
/** The time constant of the exponentially weighted average that measures the cluster-wide rate of list changes. */
const loadTimeConstantMs = 2_000
/** Publishing up to this many bytes costs one token of the rate limiter. Larger updates cost proportionally more. */
const bytesPerToken = 6_000
/**
 * Rate limit on the container list changes received from any one node. Excess changes are not forwarded, and do not
 * count towards the cluster's load. Well-behaved agents stay below the limit.
 */
const perNodeRateLimit = { burst: 48, perMinute: 16 * 60 }

export const rateLimitCostOf = (envelope: Uint8Array): number =>
  Math.max(1, envelope.length / bytesPerToken)

/**
 * Returns how long each node waits between list updates when the cluster is at its busiest. The interval grows with
 * the number of nodes, to keep the whole cluster just under `loadThresholds.max` updates per second.
 */
export const longestPublishIntervalMs = (nodeCount: number): Millis =>
  Math.max(publishIntervalMsMin, (1_250 * nodeCount) / loadThresholds.max)

export class PublishRateLimiter {
  readonly #rng: Rng
  readonly #origins = new Map<NodeId, { readonly bucket: TokenBucket; isExcessive: boolean }>()
  #load = { perSecond: 0, at: 0 }
  /**
   * The state of the rate limiter's token bucket when this node last published its container lists. The bucket gains
   * one token every `spacingMs`.
   */
  #bucketAtLastPublish = {
    at: Number.NEGATIVE_INFINITY,
    tokens: burstSizeByUrgency.urgent,
    spacingMs: publishIntervalMsMin,
  }
  /**
   * The longest that this node may take to announce that a container has stopped. Network policy relies on this bound
   * to know when the container's address is safe to reuse.
   */
  #stopAnnouncementDelayMsMax: Millis = publishIntervalMsMin

  constructor(rng: Rng) {
    this.#rng = rng
  }

  /**
   * Records that another node has published a change to its container lists. The change counts towards that node's
   * rate limit, and towards the cluster's total load.
   */
  recordReceivedChange(node: NodeId, cost: number, now: Millis): void {
    const origin = this.#origins.get(node) ?? {
      bucket: new TokenBucket(perNodeRateLimit),
      isExcessive: false,
    }
    this.#origins.set(node, origin)
    origin.isExcessive = !origin.bucket.tryTake(cost, now)
    if (!origin.isExcessive) this.#addLoad(cost, now)
  }

  /** True if the node's last update exceeded the per-node rate limit. */
  isOverRateLimit(node: NodeId): boolean {
    return this.#origins.get(node)?.isExcessive ?? false
  }

  forget(node: NodeId): void {
    this.#origins.delete(node)
  }

  earliestPublishAt(urgency: PublishUrgency): Millis {
    const { at, tokens, spacingMs } = this.#bucketAtLastPublish
    const lacking = burstSizeByUrgency.urgent - burstSizeByUrgency[urgency] + 1 - tokens
    // Wait for at most two tokens to refill. Urgent updates can keep the bucket empty, so an update that waited for
    // all its `lacking` tokens could starve.
    const waitMs = Math.max(0, Math.min(lacking, 2)) * spacingMs
    return at + (urgency === 'urgent' ? Math.min(waitMs, this.#stopAnnouncementDelayMsMax) : waitMs)
  }

  recordPublication({ cost, nodes }: { cost: number; nodes: number }, now: Millis): void {
    const { at, tokens, spacingMs } = this.#bucketAtLastPublish
    const available = Math.min(burstSizeByUrgency.urgent, tokens + (now - at) / spacingMs)
    const perSecond = this.#addLoad(cost, now)
    const pressure = Math.min(
      1,
      Math.max(0, (perSecond - loadThresholds.low) / (loadThresholds.max - loadThresholds.low)),
    )
    const calmMs = publishIntervalMsMin * Math.max(1, cost / 2)
    const shareMs = longestPublishIntervalMs(nodes) * cost
    // Add jitter, so that nodes that were throttled at the same time do not all publish again at once.
    const extraMs = pressure > 0 ? pressure ** 2 * shareMs * (1 - this.#rng() / 5) : 0
    // Spend one token, but stop at zero. An urgent update is sent even when no token is available, and a negative
    // count would delay later updates.
    const left = Math.max(0, available - 1)
    this.#bucketAtLastPublish = { at: now, tokens: left, spacingMs: Math.max(calmMs, extraMs) }
    this.#stopAnnouncementDelayMsMax = Math.max(calmMs, longestPublishIntervalMs(nodes))
  }

  #addLoad(cost: number, now: Millis): number {
    const left = this.#load.perSecond * Math.exp((this.#load.at - now) / loadTimeConstantMs)
    this.#load = { perSecond: left + (1_000 * cost) / loadTimeConstantMs, at: now }
    return this.#load.perSecond
  }
}
