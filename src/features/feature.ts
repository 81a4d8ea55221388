/**
 * The type of an optional feature, which combines its hooks into the daemon and into the CLI. Hooks that are functions
 * load their code lazily.
 */

import type { CliFeature } from '../cli/feature.ts'
import type { SettingFields } from '../config/field.ts'
import type { DaemonFeature } from '../daemon/feature.ts'

export type Feature<FeatureFields extends SettingFields = Record<never, never>> =
  DaemonFeature<FeatureFields> & CliFeature<FeatureFields>

/** Declares a feature, and erases the types of its settings, which only the feature itself needs. */
export const defineFeature = <FeatureFields extends SettingFields>(
  definition: Feature<FeatureFields>,
): Feature => definition as unknown as Feature
