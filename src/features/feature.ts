/** Joins what each layer needs of a feature. Everything behind a function is loaded only when it is needed. */

import type { CliFeature } from '../cli/feature.ts'
import type { Fields } from '../config/field.ts'
import type { DaemonFeature } from '../daemon/feature.ts'

export type Feature<Own extends Fields = Record<never, never>> = DaemonFeature<Own> &
  CliFeature<Own>

/** Only the feature itself knows the types of its settings. */
export const feature = <Own extends Fields>(described: Feature<Own>): Feature =>
  described as unknown as Feature
