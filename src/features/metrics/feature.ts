/** Serves Prometheus metrics, and the liveness and readiness endpoints. */

import { assignSettingsToGroup, defineHttpListenerSetting } from '../../config/field.ts'
import { defineFeature } from '../feature.ts'

const settings = assignSettingsToGroup('Process', {
  metricsListen: defineHttpListenerSetting({
    about: 'Address and port of `/metrics`, `/healthz` and `/readyz`.',
    tradeOffs: 'Anyone who reaches it sees figures of the cluster, but no names.',
  }),
})

export type MetricsSettings = typeof settings

export const metricsFeature = defineFeature({
  title: 'Metrics',
  settings,
  isEnabled: ({ metricsListen }) => metricsListen !== undefined,
  agent: () => import('./agent.ts'),
})
