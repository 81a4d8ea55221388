/** Remembers recently heard neighbours. When the list is full, new ones are ignored. */

import type { Neighbour } from '../../core/event.ts'
import type { Millis } from '../../core/step/rng.ts'

/** Any one node is enough to join a cluster. */
const neighboursMax = 64
/** Limit on agents per host, so that one host with ever new ports cannot fill the list. */
const ofAddressMax = 4

export class Neighbours {
  readonly #heard = new Map<string, { readonly neighbour: Neighbour; readonly until: Millis }>()

  /** Returns true if this is new. */
  heard(neighbour: Neighbour, forMs: number, now: Millis): boolean {
    const key = neighbourText(neighbour)
    if (forMs <= 0) return this.#heard.delete(key)
    const isNew = !this.#heard.has(key)
    if (isNew && !this.#hasRoom(neighbour)) return false
    this.#heard.set(key, { neighbour, until: now + forMs })
    return isNew
  }

  forget(now: Millis): boolean {
    const before = this.#heard.size
    for (const [key, { until }] of this.#heard) if (until <= now) this.#heard.delete(key)
    return this.#heard.size < before
  }

  clear(): void {
    this.#heard.clear()
  }

  get all(): Neighbour[] {
    return [...this.#heard.values()].map(({ neighbour }) => neighbour)
  }

  #hasRoom({ address }: Neighbour): boolean {
    const beside = this.all.filter((other) => other.address === address)
    return this.#heard.size < neighboursMax && beside.length < ofAddressMax
  }
}

const neighbourText = ({ address, port }: Neighbour): string => `${address} ${port}`
