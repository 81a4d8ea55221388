/**
 * Connects podman's containers to the cluster through a plugin for netavark, podman's network backend. That plugin is
 * starling's CNI plugin binary under another name.
 */

import { defineFeature } from '../feature.ts'
import { podmanMessages } from './codes.ts'

export const podmanFeature = defineFeature({
  title: 'podman',
  codes: podmanMessages,
  commands: () => import('./cli/commands.ts'),
  runtime: () => import('./cli/runtime.ts'),
})
