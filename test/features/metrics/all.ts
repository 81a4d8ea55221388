/** The metrics of an agent with all features. */

import { features } from '../../../src/features/features.ts'
import { metricGroups } from '../../../src/features/metrics/server.ts'

const hooks = await Promise.all(features.flatMap((feature) => feature.agent?.() ?? []))

export const featureMetrics = hooks.flatMap(({ metrics = [] }) => metrics)
export const allMetricGroups = metricGroups(featureMetrics)
export const allMetrics = Object.values(allMetricGroups).flat()
