/**
 * Decides which simulated hosts can reach each other. Models partitions, power failures, one-way connections and slow
 * hosts.
 */

import type { NodeId } from '../../src/core/records/record.ts'
import type { Millis } from '../../src/core/step/rng.ts'

export class HostConnectivity {
  readonly #groups = new Map<NodeId, number>()
  readonly #poweredOff = new Set<NodeId>()
  /** The directions in which packets are dropped, each as `sender>receiver`. */
  readonly #blockedDirections = new Set<string>()
  /** Additional delay of everything that a host sends and receives. */
  readonly #extraDelaysMs = new Map<NodeId, Millis>()

  setPower(id: NodeId, isOn: boolean): void {
    if (isOn) this.#poweredOff.delete(id)
    else this.#poweredOff.add(id)
  }

  isPoweredOff(id: NodeId): boolean {
    return this.#poweredOff.has(id)
  }

  blockOneWay(senders: readonly NodeId[], receivers: readonly NodeId[]): void {
    for (const sender of senders) {
      for (const receiver of receivers) {
        if (sender !== receiver) this.#blockedDirections.add(`${sender}>${receiver}`)
      }
    }
  }

  clearOneWayBlocks(): void {
    this.#blockedDirections.clear()
  }

  setExtraDelay(id: NodeId, extraMs: Millis): void {
    if (extraMs > 0) this.#extraDelaysMs.set(id, extraMs)
    else this.#extraDelaysMs.delete(id)
  }

  extraDelayMs(id: NodeId): Millis {
    return this.#extraDelaysMs.get(id) ?? 0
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
  canConnect(a: NodeId, b: NodeId): boolean {
    return this.canDeliver(a, b) && !this.#isBlocked(b, a)
  }

  /**
   * True if packets pass from `from` to `to`. This one direction is enough to deliver a message over an existing
   * connection.
   */
  canDeliver(from: NodeId, to: NodeId): boolean {
    return this.#isLinked(from, to) && !this.#isBlocked(from, to)
  }

  /**
   * True if packets in this direction are dropped. Testing for an empty set first is an optimisation: building the key
   * for every pair of hosts would take a sixth of the checkers' time.
   */
  #isBlocked(from: NodeId, to: NodeId): boolean {
    return this.#blockedDirections.size > 0 && this.#blockedDirections.has(`${from}>${to}`)
  }

  #isLinked(a: NodeId, b: NodeId): boolean {
    if (this.#poweredOff.has(a) || this.#poweredOff.has(b)) return false
    return this.groupOf(a) === this.groupOf(b)
  }
}
