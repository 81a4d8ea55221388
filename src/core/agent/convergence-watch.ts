/** Decides whether this node has converged, and names a problem if it has not for minutes. */

import type { NodeId } from '../records/record.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import type { Problem } from '../vocabulary/note.ts'
import type { ConvergenceStatus } from '../vocabulary/view.ts'
import type { AgentComponents } from './components.ts'

const sampleIntervalMs = 10_000
const reportAfterMs = 120_000

export class ConvergenceWatch {
  readonly #components: AgentComponents
  readonly #timer: Timer
  /** Since when no sample has shown convergence. */
  #unconvergedSince: Millis | undefined
  /** Since when no sample has shown that a peer has our records. */
  #differingSince = new Map<NodeId, Millis>()

  constructor(components: AgentComponents) {
    this.#components = components
    this.#timer = components.context.createTimer('convergence', () => this.sample())
  }

  get status(): ConvergenceStatus {
    const { context, claimant, dataplane, finder, features, lists } = this.#components
    const { isReady } = context
    const claimed = isReady && claimant.hasSubnetInEveryPool
    const digestsEqual = isReady && !lists.isPending && this.#differingPeers.length === 0
    const kernelEqual =
      isReady && dataplane.matchesDesiredState && !features.some(({ isPending }) => isPending)
    const pathsTested = finder.isSettled
    const converged = claimed && digestsEqual && kernelEqual && pathsTested
    return { claimed, digestsEqual, kernelEqual, pathsTested, converged }
  }

  /** Takes a sample, and schedules the next one. */
  sample(): void {
    const { now } = this.#components.context
    const before = this.#differingSince
    this.#unconvergedSince = this.status.converged ? undefined : (this.#unconvergedSince ?? now)
    this.#differingSince = new Map(
      this.#differingPeers.map((peer) => [peer, before.get(peer) ?? now]),
    )
    this.#timer.dueIn(sampleIntervalMs)
  }

  /** `others` are the node's other problems. One of them usually names the cause. */
  problems(others: readonly Problem[]): Problem[] {
    const { context, records } = this.#components
    const isOverdue = (since: Millis | undefined) =>
      since !== undefined && context.now - since >= reportAfterMs
    if (!isOverdue(this.#unconvergedSince)) return []
    const nodes = this.#differingPeers
      .filter((peer) => isOverdue(this.#differingSince.get(peer)))
      .map((peer) => records.nameOf(peer))
    if (nodes.length > 0) return [{ code: 'records-differ', nodes: nodes.sort() }]
    const { claimed, digestsEqual, kernelEqual, converged } = this.status
    if (converged || others.length > 0) return []
    if (!claimed) return [{ code: 'not-converged', lacks: 'subnet' }]
    if (!kernelEqual) return [{ code: 'not-converged', lacks: 'kernel' }]
    return [{ code: 'not-converged', lacks: digestsEqual ? 'paths' : 'records' }]
  }

  get #differingPeers(): NodeId[] {
    const { peers, antiEntropy } = this.#components
    return peers.ids().filter((peer) => !antiEntropy.hasSameRecords(peer))
  }
}
