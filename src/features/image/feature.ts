/** Installs the agent as a container, with `docker run ... starling up`. */

import { defineFeature } from '../feature.ts'

export const imageFeature = defineFeature({
  title: 'Image',
  settings: {},
  // As `isInInstalledContainer`, which other agents should not have to load.
  isEnabled: () => Boolean(process.env.STARLING_HOST_ROOT),
  agent: () => import('./agent.ts'),
  installer: () => import('./cli/installer.ts'),
  checks: () => import('./cli/checks.ts'),
})
