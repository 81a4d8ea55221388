/** Loads the definitions of the features' commands. */

import { features } from '../features/features.ts'

export const featureCommands = await Promise.all(
  features.flatMap((feature) => feature.commands?.() ?? []),
)
