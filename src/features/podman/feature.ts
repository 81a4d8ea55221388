/** Connects podman's containers. Its plugin for netavark is that of CNI, under another name. */

import { feature } from '../feature.ts'
import { codes } from './codes.ts'

export const podman = feature({
  title: 'podman',
  codes,
  commands: () => import('./cli/commands.ts'),
  runtime: () => import('./cli/runtime.ts'),
})
