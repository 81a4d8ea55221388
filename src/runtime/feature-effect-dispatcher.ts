/** Passes the core's effects to the feature adapters that have subscribed to them. */

import type { FeatureEffect } from '../core/vocabulary/effect.ts'
import type { EffectHandlers, FeatureEffectSource } from '../ports/feature-effects.ts'

export class FeatureEffectDispatcher implements FeatureEffectSource {
  readonly #subscribers = new Set<EffectHandlers>()
  readonly #reportFailure: (thrown: unknown) => void

  /** If a handler throws, `reportFailure` is called and the agent keeps running. */
  constructor(reportFailure: (thrown: unknown) => void) {
    this.#reportFailure = reportFailure
  }

  subscribe(handlers: EffectHandlers): () => void {
    this.#subscribers.add(handlers)
    return () => void this.#subscribers.delete(handlers)
  }

  dispatch(effect: FeatureEffect): void {
    for (const handlers of this.#subscribers) {
      // The cast is needed because the compiler cannot see that the handler for `effect.type` accepts this `effect`.
      const handle = handlers[effect.type] as ((effect: FeatureEffect) => void) | undefined
      try {
        handle?.(effect)
      } catch (thrown) {
        this.#reportFailure(thrown)
      }
    }
  }
}
