/** Loads the code of the features that are on. */

import type { Config } from '../config/derived.ts'
import type { CreatePart, OffCheck } from '../core/feature-part.ts'
import { features } from '../features/features.ts'
import type { AgentHooks } from './hooks.ts'

export interface LoadedFeatures {
  readonly parts: readonly CreatePart[]
  readonly offChecks: readonly OffCheck[]
  readonly hooks: readonly AgentHooks[]
}

export async function loadFeatures(config: Config): Promise<LoadedFeatures> {
  const on = features.filter((feature) => feature.isOn?.(config) ?? true)
  const parts = await Promise.all(on.flatMap((feature) => feature.part?.(config) ?? []))
  const hooks = await Promise.all(on.flatMap((feature) => feature.agent?.() ?? []))
  const off = features.filter((feature) => !on.includes(feature))
  const offChecks = off.flatMap(({ checkWhileOff }) => checkWhileOff ?? [])
  return { parts: parts.map(({ createPart }) => createPart), offChecks, hooks }
}
