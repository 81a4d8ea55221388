/** Connects podman's containers. The netavark plugin is the CNI plugin binary under another name. */

import { defineFeature } from '../feature.ts'
import { codes } from './codes.ts'

export const podman = defineFeature({
  title: 'podman',
  codes,
  commands: () => import('./cli/commands.ts'),
  runtime: () => import('./cli/runtime.ts'),
})
