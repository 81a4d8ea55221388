/** Defines the `starling names` command, and adds DNS information to `starling status` and `starling explain`. */

import {
  type CommandRegistrationContext,
  withSocketAndJsonOptions,
} from '../../../cli/command-runner.ts'
import type { FeatureCommands } from '../../../cli/feature.ts'

export function addCommands({ program, run }: CommandRegistrationContext): void {
  withSocketAndJsonOptions(program.command('names'), "List the names of the cluster's containers.")
    .helpGroup('See:')
    .action(run(() => import('./list.ts'), 'listNames'))
}

export const statusRows: Required<FeatureCommands>['statusRows'] = ({ dns }) => [
  [
    'dns',
    dns
      ? `${dns.domain} at ${[...dns.nameservers, ...dns.addresses].join(', ') || 'no address yet'}`
      : '',
  ],
]

export const findContainer: Required<FeatureCommands>['findContainer'] = async (search) =>
  (await import('./list.ts')).findContainer(search)

export const examples = `
names
  # Where does db run?
  starling names
`
