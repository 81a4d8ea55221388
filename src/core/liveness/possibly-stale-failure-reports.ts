/**
 * Tracks failure reports that may be outdated. After a network outage, this node can receive an old report about a
 * host that has already recovered. So we keep routing to that host until we have tried to reach it ourselves.
 */

import { type NodeId, type NodeRecord, recordUnlessTombstone } from '../records/record.ts'
import type { RecordChange } from '../records/record-map.ts'
import type { AgentContext } from '../step/agent-context.ts'
import { isDeepEqual } from '../step/equal.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'

/**
 * For this long after it reconnects to the cluster, this node treats failure reports as possibly outdated. In a busy
 * cluster, old reports take about a minute to arrive.
 */
const distrustAfterReconnectMs = 120_000

export class PossiblyStaleFailureReports {
  readonly #context: AgentContext
  readonly #reevaluate: (node: NodeId) => void
  readonly #timer: Timer
  /**
   * The nodes whose failure reports we do not trust yet, because the reports may date from our own outage. When we
   * reconnect to the cluster, we add every node that we know. We remove a node once our own dial to it fails.
   * Each node has its own deadline, so that a flapping host cannot keep the others here.
   */
  readonly #distrustedUntil = new Map<NodeId, Millis>()
  /**
   * The nodes that were reported down in reports that we do not trust yet. Maps each node to its latest incarnation in
   * such a report.
   */
  readonly #reportedIncarnations = new Map<NodeId, number>()

  constructor(context: AgentContext, reevaluate: (node: NodeId) => void) {
    this.#context = context
    this.#reevaluate = reevaluate
    this.#timer = context.createTimer('doubts', () => {
      for (const [node, until] of this.#distrustedUntil) {
        if (until <= context.now) this.trustReportsAbout(node)
        else this.#timer.dueBy(until)
      }
    })
  }

  handleReconnect(known: readonly NodeId[]): void {
    for (const node of known) this.#extendDistrust(node)
  }

  /** Called when a lost node returns. Its reports may only mean that it was on the other side of a split. */
  handleReturnOf({ observed, version }: NodeRecord): void {
    for (const { node, incarnation, observer, state } of observed) {
      if (state !== 'host-down' || observer !== version.incarnation) continue
      this.#extendDistrust(node)
      this.#distrust(node, incarnation)
    }
  }

  has(node: NodeId, incarnation: number): boolean {
    return this.#reportedIncarnations.get(node) === incarnation
  }

  trustReportsAbout(node: NodeId): void {
    this.#distrustedUntil.delete(node)
    if (this.#reportedIncarnations.delete(node)) this.#reevaluate(node)
  }

  handleRecordChange({ before, after, sender }: RecordChange): void {
    const old = recordUnlessTombstone(before)
    const record = recordUnlessTombstone(after)
    const next = old && { ...old.version, seqno: old.version.seqno + 1 }
    // Distrust the record's `host-down` reports, unless the record is known to be recent: it arrived by gossip, and is
    // exactly one version after our copy.
    if (!record || (sender?.channel === 'gossip' && isDeepEqual(record.version, next))) return
    for (const { node, incarnation, state } of record.observed)
      if (state === 'host-down' && this.#distrustedUntil.has(node))
        this.#distrust(node, incarnation)
  }

  #extendDistrust(node: NodeId): void {
    this.#distrustedUntil.set(node, this.#context.now + distrustAfterReconnectMs)
    this.#timer.dueIn(distrustAfterReconnectMs)
  }

  #distrust(node: NodeId, incarnation: number): void {
    if (incarnation >= (this.#reportedIncarnations.get(node) ?? 0))
      this.#reportedIncarnations.set(node, incarnation)
  }
}
