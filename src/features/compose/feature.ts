/** Runs an unchanged Compose file across hosts. */

import { defineFeature } from '../feature.ts'
import { composeMessages } from './codes.ts'

export const composeFeature = defineFeature({
  title: 'Compose',
  codes: composeMessages,
  // An isolating host without names needs the declarations too.
  isEnabled: (config) =>
    ('dns' in config && config.dns === true) ||
    ('isolate' in config && config.isolate === 'projects'),
  stateMachine: () => import('./core/compose.ts'),
  agent: () => import('./agent.ts'),
  api: () => import('./api.ts'),
  commands: () => import('./cli/commands.ts'),
  wrapper: { command: 'compose', cli: () => import('./cli/compose-command.ts') },
})
