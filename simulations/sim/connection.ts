/** A simulated connection between two processes. Each end detects a lost connection independently. */

import type { Millis } from '../../src/core/step/rng.ts'

/** One end of a connection. `closed` is called when that end closes. */
interface End<Self extends End<Self>> {
  closed(connection: SimulatedConnection<Self>): void
}

export class SimulatedConnection<E extends End<E>> {
  /** True if the connection is part of the gossip mesh, and so forwards gossip in both directions. */
  isInMesh = false
  readonly #ends: readonly [E, E]
  readonly #open: Set<E>
  /** The ends of this connection that have stopped receiving heartbeats. */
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

  /** Marks an end as receiving no heartbeats. Returns false if it was already marked. */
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

  /** Closes one end only. */
  close(end: E): void {
    if (this.#open.delete(end)) end.closed(this)
  }

  /**
   * Returns a message's arrival time. That is normally `at`, but may be later, because messages must arrive in order.
   */
  inOrder(receiver: E, at: Millis): Millis {
    const arrival = Math.max(at, this.#lastArrival.get(receiver) ?? 0)
    this.#lastArrival.set(receiver, arrival)
    return arrival
  }
}
