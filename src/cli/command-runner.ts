/** Shared parts of the command definitions: common options, and how commands are run. */

import { type Command, InvalidArgumentError, Option } from 'commander'
import { socketPathFromEnvironment } from '../config/socket-path.ts'

export type { CommandRegistrationContext } from './feature.ts'

/**
 * Commands that parse their own flags, so that they can report all errors at once. The Commander library only prints
 * their help.
 */
export const commandsWithOwnFlagParsing: readonly string[] = [
  'up',
  'down',
  'agent',
  'config',
  'doctor',
]

/** Adds the description, `--socket` and `--json` to a command that calls the agent. */
export const withSocketAndJsonOptions = (command: Command, description: string): Command =>
  withSocketOption(command.option('--json', 'print JSON'), description)

/** Adds a description and the `--socket` option to a command that has no JSON output. */
export const withSocketOption = (command: Command, description: string): Command =>
  command
    .description(description)
    .addOption(
      new Option('--socket <path>', 'unix socket of the agent (STARLING_SOCKET)').default(
        socketPathFromEnvironment(),
      ),
    )

export const parserForCountOption = (min: number) => (text: string) => {
  if (/^[0-9]{1,4}$/.test(text) && Number(text) >= min && Number(text) <= 1_000) return Number(text)
  throw new InvalidArgumentError(`Give a whole number from ${min} to 1000.`)
}
