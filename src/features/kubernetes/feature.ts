/** Gets the initial peers, the cluster key and the address pool from Kubernetes, and watches its Nodes. */

import { defineFeature } from '../feature.ts'
import { kubernetesMessages } from './codes.ts'

export const kubernetesFeature = defineFeature({
  title: 'Kubernetes',
  codes: kubernetesMessages,
  isEnabled: (config) => config.kubernetes,
  agent: () => import('./agent.ts'),
})
