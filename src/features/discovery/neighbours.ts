/** Remembers recently found neighbours. When the list is full, new ones are ignored. */

import type { Neighbour } from '../../core/event.ts'
import type { Millis } from '../../core/step/rng.ts'

/** Any one node is enough to join a cluster. */
const neighboursMax = 64
/** Limit on agents per host, so that one host with ever new ports cannot fill the list. */
const ofAddressMax = 4

export class Neighbours {
  readonly #seen = new Map<string, { readonly neighbour: Neighbour; readonly until: Millis }>()

  /** Returns true if this is new. */
  add(neighbour: Neighbour, forMs: number, now: Millis): boolean {
    const key = neighbourText(neighbour)
    if (forMs <= 0) return this.#seen.delete(key)
    const isNew = !this.#seen.has(key)
    if (isNew && !this.#hasRoom(neighbour)) return false
    this.#seen.set(key, { neighbour, until: now + forMs })
    return isNew
  }

  /** Forgets those that expire by then. Returns true if there were any. */
  forget(now: Millis): boolean {
    const before = this.#seen.size
    for (const [key, { until }] of this.#seen) if (until <= now) this.#seen.delete(key)
    return this.#seen.size < before
  }

  get all(): Neighbour[] {
    return [...this.#seen.values()].map(({ neighbour }) => neighbour)
  }

  #hasRoom({ address }: Neighbour): boolean {
    const beside = this.all.filter((other) => other.address === address)
    return this.#seen.size < neighboursMax && beside.length < ofAddressMax
  }
}

const neighbourText = ({ address, port }: Neighbour): string => `${address} ${port}`
