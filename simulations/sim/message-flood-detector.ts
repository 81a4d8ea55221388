/** Detects an agent that sends messages endlessly. Without this check the simulation would simply never finish. */

import type { Millis } from '../../src/core/step/rng.ts'
import { TokenBucket } from '../../src/core/step/token-bucket.ts'
import type { Effect } from '../../src/core/vocabulary/effect.ts'
import type { Violation } from './observed.ts'

/**
 * Returns the message rates above which an agent counts as flooding. They are several times what an agent needs. The
 * burst sizes grow with the cluster, because a seed (bootstrap peer) answers all hosts when they start together.
 */
const floodLimitsFor = (hosts: number) => ({
  publish: { burst: 200 + hosts, perMinute: 20 * 60 },
  send: { burst: 2_000 + 200 * hosts, perMinute: (500 + 10 * hosts) * 60 },
})

export class MessageFloodDetector {
  readonly #buckets = new Map<object, Record<'publish' | 'send', TokenBucket>>()

  /**
   * Counts the messages that an agent gossips or sends in one step. Returns a violation if the agent exceeds its rate
   * limit.
   */
  check(
    host: { readonly name: string },
    effects: readonly Effect[],
    { hosts, now }: { readonly hosts: number; readonly now: Millis },
  ): Violation[] {
    for (const { type } of effects) {
      if (type !== 'publish' && type !== 'send') continue
      if (this.#bucketsOf(host, hosts)[type].tryTake(1, now)) continue
      const message = type === 'publish' ? 'it floods gossip' : 'it floods its peers with messages'
      return [{ checker: 'flood', host: host.name, message }]
    }
    return []
  }

  #bucketsOf(host: object, hosts: number): Record<'publish' | 'send', TokenBucket> {
    const known = this.#buckets.get(host)
    if (known) return known
    const { publish, send } = floodLimitsFor(hosts)
    const buckets = { publish: new TokenBucket(publish), send: new TokenBucket(send) }
    this.#buckets.set(host, buckets)
    return buckets
  }
}
