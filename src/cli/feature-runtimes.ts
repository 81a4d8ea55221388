/** Loads the features' container runtimes. */

import { features } from '../features/features.ts'
import type { Runtime } from './runtime.ts'

export const runtimes: readonly Runtime[] = (
  await Promise.all(features.flatMap((feature) => feature.runtime?.() ?? []))
).map(({ runtime }) => runtime)
