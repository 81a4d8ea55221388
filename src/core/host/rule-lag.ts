/** Tracks whether the firewall has caught up with the routes. Its updates are batched, so it follows up to a second later. */

import type { Prefix } from '../ip/prefix.ts'
import type { Router } from '../routing/router.ts'
import { isDeepEqual } from '../step/equal.ts'
import type { KernelResource } from './reconciler.ts'

/** One set of rules that names the routed prefixes. */
export class RuleLag {
  /** True while a write is put off, so that the kernel has the rules of an earlier run. */
  isPostponed = false
  readonly #router: Router
  #computedRevision = 0
  #wanted: readonly Prefix[] | undefined
  #written: readonly Prefix[] | 'failed' | undefined

  constructor(router: Router) {
    this.#router = router
  }

  /** True while the kernel's rules may treat a routed prefix as a stranger. A failed write is a problem of its own. */
  get isBehind(): boolean {
    if (this.isPostponed) return true
    if (!this.#wanted || this.#written === 'failed') return false
    const isCurrent = this.#computedRevision === this.#router.reachableRevision
    return !isCurrent || !isDeepEqual(this.#wanted, this.#written)
  }

  /** Returns the router's reachable prefixes, and notes that the rules are being computed from them. */
  readPrefixes(): readonly Prefix[] {
    this.#computedRevision = this.#router.reachableRevision
    return this.#router.reachablePrefixes
  }

  /** Wraps the rules' resource. `prefixesOf` returns undefined for a state that does not depend on the routes. */
  watch<State>(
    resource: KernelResource<State | undefined>,
    prefixesOf: (state: State) => readonly Prefix[] | undefined,
  ): KernelResource<State | undefined> {
    return {
      ...resource,
      desired: () => {
        const state = resource.desired()
        this.#wanted = state && state !== 'undecided' ? prefixesOf(state) : undefined
        return state
      },
      handleOutcome: (state, outcome) => {
        this.#written = outcome.error === undefined ? state && prefixesOf(state) : 'failed'
        resource.handleOutcome?.(state, outcome)
      },
    }
  }
}
