/** Gets the initial peers, the cluster key and the address pool from Kubernetes, and watches its Nodes. */

import { defineFeature } from '../feature.ts'
import { codes } from './codes.ts'

export const kubernetes = defineFeature({
  title: 'Kubernetes',
  codes,
  isEnabled: (config) => config.kubernetes,
  agent: () => import('./agent.ts'),
})
