/**
 * Defines the `starling policy` command, and adds network policy information to `starling status` and `starling
 * explain`.
 */

import {
  type CommandRegistrationContext,
  withSocketAndJsonOptions,
} from '../../../cli/command-runner.ts'
import type { FeatureCommands } from '../../../cli/feature.ts'

export function addCommands({ program, run }: CommandRegistrationContext): void {
  withSocketAndJsonOptions(program.command('policy'), "List who may reach this host's containers.")
    .helpGroup('See:')
    .action(run(() => import('./show-policy.ts'), 'showPolicy'))
}

export const statusRows: Required<FeatureCommands>['statusRows'] = ({ isolate, staged }) => [
  [
    'isolate',
    isolate && isolate !== 'declared'
      ? `${isolate}; ${staged.includes('isolate') ? 'not in effect yet' : 'starling policy lists the rules'}`
      : '',
  ],
]

export const findContainer: Required<FeatureCommands>['findContainer'] = async (search) =>
  (await import('./show-policy.ts')).findContainer(search)

export const examples = `
policy
  # Who may call each container, and how many packets were dropped?
  starling policy
`
