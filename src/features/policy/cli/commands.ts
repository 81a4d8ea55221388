/** Defines `starling policy`. */

import { type CommandRunner, shared } from '../../../cli/command-runner.ts'

export function addCommands({ program, run }: CommandRunner): void {
  shared(program.command('policy'), "List who may reach this host's containers.")
    .helpGroup('See:')
    .action(run(() => import('./list.ts'), 'policy'))
}

export const examples = `
policy
  # Who may call each container, and how many packets were dropped?
  starling policy
`
