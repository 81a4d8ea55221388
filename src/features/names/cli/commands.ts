/** Defines `starling names`. */

import { type CommandRunner, shared } from '../../../cli/command-runner.ts'

export function addCommands({ program, run }: CommandRunner): void {
  shared(program.command('names'), "List the names of the cluster's containers.")
    .helpGroup('See:')
    .action(run(() => import('./list.ts'), 'names'))
}

export const examples = `
names
  # Where does db run?
  starling names
`
