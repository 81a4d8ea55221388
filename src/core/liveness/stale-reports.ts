/**
 * Identifies failure reports that may be stale because they date from an outage that also affected this node. Hosts
 * that recover together receive the reports about each other before the refutations. A host with such a report
 * therefore keeps its routes until a dial from this node fails.
 */

import { type NodeId, recordIn } from '../records/record.ts'
import type { RecordChange } from '../records/record-map.ts'
import type { Context } from '../step/context.ts'
import { isEqual } from '../step/equal.ts'
import type { Timer } from '../step/timer.ts'

/**
 * For this long after reconnecting, a node may still receive reports written during its absence. Busy agents take about
 * a minute.
 */
const returnMs = 120_000

export class StaleReportTracker {
  readonly #context: Context
  readonly #reevaluate: (node: NodeId) => void
  readonly #timer: Timer
  /** The nodes that were known when this node reconnected, and that have not failed a dial since. */
  #known = new Set<NodeId>()
  /** For nodes in `#known`, the incarnation that has a failure report of unknown age. */
  readonly #reported = new Map<NodeId, number>()

  constructor(context: Context, reevaluate: (node: NodeId) => void) {
    this.#context = context
    this.#reevaluate = reevaluate
    this.#timer = context.timer('doubts', () => {
      for (const node of this.#known) this.end(node)
    })
  }

  returned(known: readonly NodeId[]): void {
    this.#known = new Set([...known, ...this.#reported.keys()])
    this.#timer.dueAt(this.#context.now + returnMs)
  }

  has(node: NodeId, incarnation: number): boolean {
    return this.#reported.get(node) === incarnation
  }

  end(node: NodeId): void {
    this.#known.delete(node)
    if (this.#reported.delete(node)) this.#reevaluate(node)
  }

  changed({ before, after }: RecordChange): void {
    const old = recordIn(before)
    const record = recordIn(after)
    const next = old && { ...old.version, seqno: old.version.seqno + 1 }
    // If gossip delivers the very next version of a record, its new reports are fresh.
    if (!record || (this.#context.isByGossip && isEqual(record.version, next))) return
    for (const { node, incarnation, state } of record.observed) {
      const isNewest = incarnation >= (this.#reported.get(node) ?? 0)
      if (state === 'host-down' && isNewest && this.#known.has(node))
        this.#reported.set(node, incarnation)
    }
  }
}
