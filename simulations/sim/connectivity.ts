/**
 * Decides which simulated hosts can reach each other. Models partitions, power failures, one-way connections and slow
 * hosts.
 */

import type { NodeId } from '../../src/core/records/record.ts'
import type { Millis } from '../../src/core/step/rng.ts'

export class HostConnectivity {
  readonly #groups = new Map<NodeId, number>()
  readonly #dark = new Set<NodeId>()
  /** The directions in which packets are dropped, each as `sender>receiver`. */
  readonly #muted = new Set<string>()
  /** Additional delay of everything that a host sends and receives. */
  readonly #clogged = new Map<NodeId, Millis>()

  power(id: NodeId, isOn: boolean): void {
    if (isOn) this.#dark.delete(id)
    else this.#dark.add(id)
  }

  isDark(id: NodeId): boolean {
    return this.#dark.has(id)
  }

  mute(senders: readonly NodeId[], receivers: readonly NodeId[]): void {
    for (const sender of senders) {
      for (const receiver of receivers) {
        if (sender !== receiver) this.#muted.add(`${sender}>${receiver}`)
      }
    }
  }

  unmute(): void {
    this.#muted.clear()
  }

  clog(id: NodeId, extraMs: Millis): void {
    if (extraMs > 0) this.#clogged.set(id, extraMs)
    else this.#clogged.delete(id)
  }

  extraMs(id: NodeId): Millis {
    return this.#clogged.get(id) ?? 0
  }

  /** Nodes in different groups cannot reach each other. Nodes that are not listed are in group 0. */
  partition(groups: ReadonlyMap<NodeId, number>): void {
    this.#groups.clear()
    for (const [id, group] of groups) this.#groups.set(id, group)
  }

  heal(): void {
    this.#groups.clear()
  }

  groupOf(id: NodeId): number {
    return this.#groups.get(id) ?? 0
  }

  /** True if packets pass in both directions, as a new connection requires. */
  reaches(a: NodeId, b: NodeId): boolean {
    return this.receives(a, b) && !this.#isMuted(b, a)
  }

  /**
   * True if packets pass from `from` to `to`. This one direction is enough to deliver a message over an existing
   * connection.
   */
  receives(from: NodeId, to: NodeId): boolean {
    return this.#isLinked(from, to) && !this.#isMuted(from, to)
  }

  /**
   * True if packets in this direction are dropped. Testing for an empty set first is an optimisation: building the key
   * for every pair of hosts would take a sixth of the checkers' time.
   */
  #isMuted(from: NodeId, to: NodeId): boolean {
    return this.#muted.size > 0 && this.#muted.has(`${from}>${to}`)
  }

  #isLinked(a: NodeId, b: NodeId): boolean {
    if (this.#dark.has(a) || this.#dark.has(b)) return false
    return this.groupOf(a) === this.groupOf(b)
  }
}
