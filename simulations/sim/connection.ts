/** One connection between two processes. Each end notices its loss separately. */

import type { Millis } from '../../src/core/step/rng.ts'

/** Called when this end of a connection is closed. */
interface End<Self extends End<Self>> {
  closed(connection: Connection<Self>): void
}

export class Connection<E extends End<E>> {
  /** Gossip is forwarded over it, in both directions. */
  isInMesh = false
  readonly #ends: readonly [E, E]
  readonly #open: Set<E>
  /** Ends that receive no heartbeats. */
  readonly #silent = new Set<E>()
  readonly #lastArrival = new Map<E, Millis>()

  constructor(dialler: E, listener: E) {
    this.#ends = [dialler, listener]
    this.#open = new Set(this.#ends)
  }

  other = (end: E): E => (this.#ends[0] === end ? this.#ends[1] : this.#ends[0])

  isOpen(end: E): boolean {
    return this.#open.has(end)
  }

  /** Returns false if the end was already silent. */
  fallsSilent(end: E): boolean {
    const isNew = !this.#silent.has(end)
    this.#silent.add(end)
    return isNew
  }

  isSilent(end: E): boolean {
    return this.#silent.has(end)
  }

  speaks(end: E): void {
    this.#silent.delete(end)
  }

  /** Closes this end. */
  close(end: E): void {
    if (this.#open.delete(end)) end.closed(this)
  }

  /** Returns the arrival time of a message that is due at `at`, but not before earlier messages. */
  inOrder(receiver: E, at: Millis): Millis {
    const arrival = Math.max(at, this.#lastArrival.get(receiver) ?? 0)
    this.#lastArrival.set(receiver, arrival)
    return arrival
  }
}
