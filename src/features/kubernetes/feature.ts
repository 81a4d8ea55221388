/** Takes seeds, key and pool from Kubernetes, and follows its Nodes. */

import { defineFeature } from '../feature.ts'
import { codes } from './codes.ts'

export const kubernetes = defineFeature({
  title: 'Kubernetes',
  codes,
  isOn: (config) => config.kubernetes,
  agent: () => import('./agent.ts'),
})
