/** Lets a feature's I/O code subscribe to the effects that the agent's core state machine emits. */

import type { FeatureEffect } from '../core/vocabulary/effect.ts'

export type EffectHandlers = {
  readonly [Effect in FeatureEffect as Effect['type']]?: (effect: Effect) => void
}

export interface FeatureEffectSource {
  /** Returns a function that ends the subscription. */
  subscribe(handlers: EffectHandlers): () => void
}
