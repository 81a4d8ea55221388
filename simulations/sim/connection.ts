/** A simulated connection between two processes. Each end detects a lost connection independently. */

import type { Millis } from '../../src/core/step/rng.ts'

/** One end of a connection. `handleClose` is called when that end closes. */
interface ConnectionEnd<Self extends ConnectionEnd<Self>> {
  handleClose(connection: SimulatedConnection<Self>): void
}

export class SimulatedConnection<E extends ConnectionEnd<E>> {
  /** True if the connection is part of the gossip mesh, and so forwards gossip in both directions. */
  isInMesh = false
  readonly #ends: readonly [E, E]
  readonly #openEnds: Set<E>
  /** The ends of this connection that have stopped receiving heartbeats. */
  readonly #silentEnds = new Set<E>()
  readonly #lastArrival = new Map<E, Millis>()

  constructor(dialler: E, listener: E) {
    this.#ends = [dialler, listener]
    this.#openEnds = new Set(this.#ends)
  }

  otherEnd = (end: E): E => (this.#ends[0] === end ? this.#ends[1] : this.#ends[0])

  isOpen(end: E): boolean {
    return this.#openEnds.has(end)
  }

  /** Marks an end as receiving no heartbeats. Returns false if it was already marked. */
  markSilent(end: E): boolean {
    const isNew = !this.#silentEnds.has(end)
    this.#silentEnds.add(end)
    return isNew
  }

  isSilent(end: E): boolean {
    return this.#silentEnds.has(end)
  }

  clearSilent(end: E): void {
    this.#silentEnds.delete(end)
  }

  /** Closes one end only. */
  close(end: E): void {
    if (this.#openEnds.delete(end)) end.handleClose(this)
  }

  /**
   * Returns a message's arrival time. That is normally `at`, but may be later, because messages must arrive in order.
   */
  orderedArrivalTime(receiver: E, at: Millis): Millis {
    const arrival = Math.max(at, this.#lastArrival.get(receiver) ?? 0)
    this.#lastArrival.set(receiver, arrival)
    return arrival
  }
}
