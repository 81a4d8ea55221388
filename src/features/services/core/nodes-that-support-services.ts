/**
 * Tracks which nodes support services. A node shows its support by publishing a list of services, even an empty list.
 */

import type { Base } from '../../../core/agent/feature-state-machine.ts'
import { publishesContainerList } from '../../../core/lists/list-definition.ts'
import { isAgentOrHostDown } from '../../../core/liveness/failure-report-store.ts'
import type { NodeId, NodeRecord } from '../../../core/records/record.ts'
import type { AgentContext } from '../../../core/step/agent-context.ts'
import type { Millis } from '../../../core/step/rng.ts'
import type { Timer } from '../../../core/step/timer.ts'
import type { Problem } from '../../../core/vocabulary/note.ts'
import { servicesListDefinition } from './list.ts'

/**
 * How long a node has to publish its service list, once the cluster has a service. After that, the node is reported as
 * not supporting services.
 */
const gracePeriodMs = 15_000

export class NodesThatSupportServices {
  readonly #context: AgentContext
  readonly #base: Base
  readonly #withoutListSince = new Map<NodeId, Millis>()

  constructor(context: AgentContext, base: Base) {
    this.#context = context
    this.#base = base
    for (const record of base.cluster.records.records()) this.update(record.origin, record)
  }

  /** True if this node has the lowest id among the running nodes that support services. */
  get hasLowestId(): boolean {
    const { cluster, liveness } = this.#base
    return !cluster.records.members.some(
      (node) =>
        node < this.#context.config.self &&
        !this.#withoutListSince.has(node) &&
        !isAgentOrHostDown(liveness.stateOf(node)),
    )
  }

  update(node: NodeId, record: NodeRecord | undefined): void {
    if (node === this.#context.config.self) return
    if (!record || publishesContainerList(record, servicesListDefinition))
      this.#withoutListSince.delete(node)
    else if (!this.#withoutListSince.has(node)) this.#withoutListSince.set(node, this.#context.now)
  }

  /**
   * Reports the running nodes that do not support services. Each node first gets a grace period in which to publish
   * its service list. Sets the `recheck` timer for the end of that period.
   */
  problem(recheck: Timer): Problem | undefined {
    const { cluster, liveness } = this.#base
    const nodes: string[] = []
    for (const [node, since] of this.#withoutListSince) {
      if (this.#context.now < since + gracePeriodMs) recheck.dueBy(since + gracePeriodMs)
      else if (!isAgentOrHostDown(liveness.stateOf(node))) nodes.push(cluster.records.nameOf(node))
    }
    return nodes.length > 0 ? { code: 'services-unsupported', nodes: nodes.sort() } : undefined
  }
}
