/** Serves metrics for Prometheus, and health and readiness. */

import { grouped, webListener } from '../../config/field.ts'
import { feature } from '../feature.ts'

const settings = grouped('Process', {
  metricsListen: webListener({
    about: 'Address and port of `/metrics`, `/healthz` and `/readyz`.',
    trade: 'Anyone who reaches it sees figures of the cluster, but no names.',
  }),
})

export type Own = typeof settings

export const metrics = feature({
  title: 'Metrics',
  settings,
  isOn: ({ metricsListen }) => metricsListen !== undefined,
  agent: () => import('./agent.ts'),
})
