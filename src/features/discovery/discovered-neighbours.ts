/** Remembers the agents recently discovered on the LAN. Once the limit is reached, new ones are ignored. */

import type { Millis } from '../../core/step/rng.ts'
import type { DiscoveredHost } from '../../core/vocabulary/event.ts'

/** The most neighbours to remember. A low limit is fine, because a single neighbour is enough to join a cluster. */
const neighboursMax = 64
/** The most neighbours to remember per IP address, so that one host cannot fill the list by announcing many ports. */
const neighboursPerAddressMax = 4

export class DiscoveredNeighbours {
  readonly #seen = new Map<string, { readonly neighbour: DiscoveredHost; readonly until: Millis }>()

  /** Remembers a neighbour for `ttlMs`, or removes it if that is 0. Returns true if the list changed. */
  add(neighbour: DiscoveredHost, ttlMs: number, now: Millis): boolean {
    const key = neighbourKey(neighbour)
    if (ttlMs <= 0) return this.#seen.delete(key)
    const isNew = !this.#seen.has(key)
    if (isNew && !this.#hasRoom(neighbour)) return false
    this.#seen.set(key, { neighbour, until: now + ttlMs })
    return isNew
  }

  /** Removes the neighbours that have expired by `now`. Returns true if there were any. */
  removeExpired(now: Millis): boolean {
    const before = this.#seen.size
    for (const [key, { until }] of this.#seen) if (until <= now) this.#seen.delete(key)
    return this.#seen.size < before
  }

  get all(): DiscoveredHost[] {
    return [...this.#seen.values()].map(({ neighbour }) => neighbour)
  }

  #hasRoom({ address }: DiscoveredHost): boolean {
    const atSameAddress = this.all.filter((other) => other.address === address)
    return this.#seen.size < neighboursMax && atSameAddress.length < neighboursPerAddressMax
  }
}

const neighbourKey = ({ address, port }: DiscoveredHost): string => `${address} ${port}`
