/** The type of a feature, which combines its hooks for all layers. Hooks that are functions load their code lazily. */

import type { CliFeature } from '../cli/feature.ts'
import type { Fields } from '../config/field.ts'
import type { DaemonFeature } from '../daemon/feature.ts'

export type Feature<Own extends Fields = Record<never, never>> = DaemonFeature<Own> &
  CliFeature<Own>

/** Declares a feature, and erases the types of its settings, which only the feature itself needs. */
export const feature = <Own extends Fields>(described: Feature<Own>): Feature =>
  described as unknown as Feature
