/**
 * Decides when `SubnetClaimant` recomputes this node's exclusions: the parts of the address pools that this host uses
 * for other purposes, and that no node should claim.
 */

import type { SubnetClaimant } from '../claims/subnet-claimant.ts'
import type { KernelChange } from '../kernel/route.ts'
import type { AgentContext } from '../step/agent-context.ts'
import type { Millis } from '../step/rng.ts'
import type { Timer } from '../step/timer.ts'
import type { Router } from './router.ts'

export class ExcludedSubnetsUpdater {
  readonly #context: AgentContext
  readonly #router: Router
  readonly #claimant: SubnetClaimant
  readonly #timer: Timer
  #updatedAt: Millis = Number.NEGATIVE_INFINITY

  constructor(context: AgentContext, router: Router, claimant: SubnetClaimant) {
    this.#context = context
    this.#router = router
    this.#claimant = claimant
    this.#timer = context.createTimer('exclusions', () => this.update())
  }

  update(): void {
    this.#updatedAt = this.#context.now
    this.#claimant.updateExclusions(this.#router.wanted.reservedPrefixes)
  }

  /**
   * Schedules an update of this host's exclusions (the parts of the address pools that it cannot route). Updates are
   * rate-limited, because each one is gossiped to the whole cluster.
   */
  handleKernelChanges(changes: readonly KernelChange[]): void {
    const { config, now } = this.#context
    if (this.#timer.isSet || !changes.some((change) => this.#isRelevant(change))) return
    this.#timer.dueAt(Math.max(now, this.#updatedAt + config.timing.exclusionMs))
  }

  #isRelevant(change: KernelChange): boolean {
    if ('address' in change) return true
    return (
      'route' in change && !change.route.owned && this.#router.locals.isInPools(change.route.prefix)
    )
  }
}
