/** Parses command lines as the program does, without running them. */

import { type Argument, type Command, CommanderError, type Option } from 'commander'
import { createProgram } from '../../src/cli/cli.ts'
import { addSettingsHelp } from '../../src/cli/settings-help.ts'
import { features } from '../../src/features/features.ts'
import { settingsSchema } from '../all-features.ts'

/**
 * Parses a shell command line and returns the name of the starling subcommand that would run. Rejects if the line is
 * invalid.
 */
export async function subcommandThatWouldRun(line: string): Promise<string> {
  const [, argumentText = ''] = /\bstarling (.*?)(?: [<>|&;#].*|\).*|$)/.exec(line) ?? []
  const words = argumentText
    .match(/'[^']*'|"[^"]*"|\S+/g)
    ?.map((word) => word.replace(/^(['"])(.*)\1$/, '$2'))
  const program = await createProgram(features)
  addSettingsHelp(program, settingsSchema)
  let matchedCommand = ''
  for (const [name, command] of [['', program] as const, ...leafCommands(program)]) {
    command.exitOverride().configureOutput({ writeOut: () => undefined, writeErr: () => undefined })
    for (const parameter of [...command.options, ...command.registeredArguments])
      acceptPlaceholders(parameter)
    if (name === '') continue
    command.action(() => {
      matchedCommand = name
    })
  }
  try {
    await program.parseAsync(words ?? [], { from: 'user' })
  } catch (thrown) {
    // Commander also throws after printing help, with exit code 0.
    if (!(thrown instanceof CommanderError) || thrown.exitCode !== 0) throw thrown
  }
  return matchedCommand
}

export function* leafCommands(command: Command, namePrefix = ''): Generator<[string, Command]> {
  for (const each of command.commands) {
    const name = `${namePrefix}${each.name()}`
    if (each.commands.length > 0) yield* leafCommands(each, `${name} `)
    else yield [name, each]
  }
}

/** Makes an option or argument accept upper-case placeholders such as `COUNT` or `SHELL`. */
function acceptPlaceholders(parameter: Option | Argument): void {
  const { parseArg } = parameter
  if (!parseArg) return
  parameter.parseArg = <T>(text: string, previous: T): T =>
    /^[A-Z][A-Z-]*$/.test(text) ? previous : (parseArg.call(parameter, text, previous) as T)
}
