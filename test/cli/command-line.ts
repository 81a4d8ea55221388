/** Parses command lines as the program does, without running them. */

import { type Argument, type Command, CommanderError, type Option } from 'commander'
import { createProgram } from '../../src/cli/cli.ts'
import { addSettingsHelp } from '../../src/cli/settings-help.ts'
import { features } from '../../src/features/features.ts'
import { settingsSchema } from '../product.ts'

/**
 * Parses a shell command line and returns the name of the starling subcommand that would run. Rejects if the line is
 * invalid.
 */
export async function subcommandThatWouldRun(line: string): Promise<string> {
  const [, own = ''] = /\bstarling (.*?)(?: [<>|&;#].*|\).*|$)/.exec(line) ?? []
  const words = own
    .match(/'[^']*'|"[^"]*"|\S+/g)
    ?.map((word) => word.replace(/^(['"])(.*)\1$/, '$2'))
  const program = await createProgram(features)
  addSettingsHelp(program, settingsSchema)
  let taken = ''
  for (const [name, command] of [['', program] as const, ...leafCommands(program)]) {
    command.exitOverride().configureOutput({ writeOut: () => undefined, writeErr: () => undefined })
    for (const taker of [...command.options, ...command.registeredArguments])
      takePlaceholders(taker)
    if (name === '') continue
    command.action(() => {
      taken = name
    })
  }
  try {
    await program.parseAsync(words ?? [], { from: 'user' })
  } catch (thrown) {
    // Commander also throws after printing help, with exit code 0.
    if (!(thrown instanceof CommanderError) || thrown.exitCode !== 0) throw thrown
  }
  return taken
}

export function* leafCommands(command: Command, above = ''): Generator<[string, Command]> {
  for (const each of command.commands) {
    const name = `${above}${each.name()}`
    if (each.commands.length > 0) yield* leafCommands(each, `${name} `)
    else yield [name, each]
  }
}

/** Makes an option or argument accept upper-case placeholders such as `COUNT` or `SHELL`. */
function takePlaceholders(taker: Option | Argument): void {
  const { parseArg } = taker
  if (!parseArg) return
  taker.parseArg = <T>(text: string, previous: T): T =>
    /^[A-Z][A-Z-]*$/.test(text) ? previous : (parseArg.call(taker, text, previous) as T)
}
