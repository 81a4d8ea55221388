/**
 * Defines the `starling services` command, and adds service information to `starling status` and `starling explain`.
 */

import {
  type CommandRegistrationContext,
  withSocketAndJsonOptions,
} from '../../../cli/command-runner.ts'
import type { FeatureCommands } from '../../../cli/feature.ts'

export function addCommands({ program, run }: CommandRegistrationContext): void {
  withSocketAndJsonOptions(
    program.command('services'),
    "List the cluster's services, with their addresses and containers.",
  )
    .argument('[name]', 'only this service')
    .option('--forget', 'free the addresses of a service that has no containers any more')
    .helpGroup('See:')
    .action(run(() => import('./services-command.ts'), 'servicesCommand'))
}

export const statusRows: Required<FeatureCommands>['statusRows'] = ({ services }) => [
  ['services', services ? `${services} in the cluster` : ''],
]

export const findServiceAddress: Required<FeatureCommands>['findServiceAddress'] = async (
  search,
) =>
  search.status.services ? (await import('./services-command.ts')).findService(search) : undefined

export const examples = `
services
  # Why does api get no requests?
  starling services api.shop
`
