/** Lets the adapter of a feature receive effects from the core. */

import type { FeatureEffect } from '../core/effect.ts'

export type EffectHandlers = {
  readonly [Effect in FeatureEffect as Effect['type']]?: (effect: Effect) => void
}

export interface FeatureEffectSource {
  /** Returns a function that ends the subscription. */
  subscribe(handlers: EffectHandlers): () => void
}
