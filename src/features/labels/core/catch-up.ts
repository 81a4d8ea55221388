/**
 * Decides when a started agent knows at least as much as its proxy does. The lists on its disk may be a minute old, and
 * an agent without seeds counts as in sync before it has met a peer.
 */

import type { Base } from '../../../core/agent/feature-state-machine.ts'
import { isAgentOrHostDown, isHostGone } from '../../../core/liveness/failure-report-store.ts'
import {
  type NodeId,
  type NodeRecord,
  publishesContainerList,
} from '../../../core/records/record.ts'
import type { AgentContext } from '../../../core/step/agent-context.ts'
import type { Timer } from '../../../core/step/timer.ts'
import { labelListName } from './list.ts'

/** A host that never sends its list, or a Docker that never answers, must not keep all other containers from a proxy. */
const waitMsMax = 30_000

export class CatchUp {
  readonly #context: AgentContext
  readonly #base: Base
  readonly #timer: Timer
  /** The nodes whose lists have been current at some time since this one has caught up with a peer. */
  readonly #current = new Set<NodeId>()
  /** The hosts that were down at the start, with their incarnations. The agent doubts that until it has dialled them. */
  readonly #goneAtStart = new Map<NodeId, number | undefined>()
  #isComplete = false
  #isOverdue = false

  constructor(context: AgentContext, base: Base) {
    this.#context = context
    this.#base = base
    this.#timer = context.createTimer('labels-catch-up', () => {
      this.#isOverdue = true
      this.#goneAtStart.clear()
      context.wake('features')
    })
  }

  get isComplete(): boolean {
    return this.#isComplete || this.#isOverdue
  }

  /** True once the agent has stopped waiting for anything. */
  get isOverdue(): boolean {
    return this.#isOverdue
  }

  /** Counts the nodes for which `isCurrent` has become true. */
  get currentCount(): number {
    return this.#current.size
  }

  readonly isCurrent = (node: NodeId): boolean =>
    this.isComplete || node === this.#context.config.self || this.#current.has(node)

  /** A stopped agent does not count, because its containers keep running. */
  readonly isHostGone = (node: NodeId): boolean =>
    isHostGone(this.#base.liveness.stateOf(node)) ||
    (this.#goneAtStart.has(node) && this.#goneAtStart.get(node) === this.#incarnationOf(node))

  update({ awaitsDocker }: { readonly awaitsDocker: boolean }): void {
    const { lists, cluster, liveness, peers } = this.#base
    for (const node of this.#goneAtStart.keys()) if (peers.has(node)) this.#goneAtStart.delete(node)
    if (this.isComplete) return
    for (const [node, { state }] of liveness.outages)
      if (isHostGone(state)) this.#goneAtStart.set(node, this.#incarnationOf(node))
    if (!lists.isInSync) return
    this.#timer.dueIn(waitMsMax)
    const awaited = cluster.records.records().filter((record) => this.#isAwaited(record))
    this.#isComplete = awaited.length === 0 && !awaitsDocker
    if (this.#isComplete) this.#current.clear()
  }

  #isAwaited(record: NodeRecord): boolean {
    const { lists, liveness, peers } = this.#base
    const { origin } = record
    if (origin === this.#context.config.self || this.isHostGone(origin)) return false
    if (!publishesContainerList(record, labelListName)) return false
    // Without a peer, the stored list of an agent that is down is the best that there is.
    const isRecordCurrent =
      peers.hasCaughtUp || (peers.size === 0 && isAgentOrHostDown(liveness.stateOf(origin)))
    if (isRecordCurrent && lists.hasDeliveredList(record, labelListName)) this.#current.add(origin)
    return !this.#current.has(origin)
  }

  #incarnationOf(node: NodeId): number | undefined {
    return this.#base.cluster.records.record(node)?.version.incarnation
  }
}
