/** Implements `starling completion`, which prints a shell's completion script. */

import { settingsSchemaOf } from '../../config/schema.ts'
import { buildMessageCatalogue } from '../../messages/catalogue.ts'
import type { CommandRegistrationContext } from '../command-runner.ts'
import { allMessageCodes } from '../help.ts'
import { exitCode } from '../session.ts'
import { addSettingsHelp } from '../settings-help.ts'
import { bashScript } from './bash.ts'
import { fishScript } from './fish.ts'
import { buildCompletionGrammar } from './grammar.ts'
import { zshScript } from './zsh.ts'

const scripts = { bash: bashScript, zsh: zshScript, fish: fishScript } as const

export type Shell = keyof typeof scripts

export function printCompletionScript(context: CommandRegistrationContext, shell: Shell): number {
  process.stdout.write(buildCompletionScript(context, shell))
  return exitCode.success
}

/** Generates the script for a shell. Adds the settings' flags to `program`, which must not have them yet. */
export function buildCompletionScript(
  { program, features }: Pick<CommandRegistrationContext, 'program' | 'features'>,
  shell: Shell,
): string {
  addSettingsHelp(program, settingsSchemaOf(features))
  return scripts[shell](
    buildCompletionGrammar(program, allMessageCodes(buildMessageCatalogue(features))),
  )
}
