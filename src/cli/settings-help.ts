/** Lists the agent's settings in the `--help` output of the commands that accept them as flags. */

import { type Command, Option } from 'commander'
import { defaultValuesOf } from '../config/field.ts'
import { configFileEnvVarName, configFileFlag, flagNameOf } from '../config/names.ts'
import type { SettingsSchema } from '../config/schema.ts'
import { commandsWithOwnFlagParsing } from './command-runner.ts'
import { wrapHelpParagraph } from './help-layout.ts'

/** The settings that each command's help shows. The other settings are hidden, but still accepted. */
const visibleSettingsByCommand: ReadonlyMap<string, readonly string[]> = new Map([
  ['up', ['pool', 'encrypt', 'isolate', 'interface', 'publicAddress']],
  ['down', ['socket']],
  ['config', ['socket']],
  ['doctor', ['seed', 'pool', 'interface', 'socket']],
])

export function addSettingsHelp(program: Command, schema: SettingsSchema): void {
  for (const command of program.commands) {
    if (commandsWithOwnFlagParsing.includes(command.name())) addSettingOptions(command, schema)
  }
}

function addSettingOptions(command: Command, { keys, fieldOf }: SettingsSchema): void {
  const shown = visibleSettingsByCommand.get(command.name())
  command.addOption(
    new Option(
      `${configFileFlag} <path>`,
      `YAML file with settings (${configFileEnvVarName})`,
    ).helpGroup(shown ? 'Settings:' : 'Settings file:'),
  )
  for (const key of keys) {
    const { value, about, list, group, isSwitch, impliedValue } = fieldOf(key)
    const agentDefault =
      fieldOf(key).defaultText || defaultValuesOf(fieldOf(key), { hostname: '' }).join(', ')
    const choosesPool = key === 'pool' && command.name() === 'up'
    const shownDefault = choosesPool ? "a /12 that is clear of this host's networks" : agentDefault
    const parts = [
      about,
      list ? 'Repeatable.' : '',
      shownDefault === '' ? '' : `Default: ${shownDefault}.`,
    ]
    const isValueOptional = impliedValue !== undefined && command.name() === 'up'
    if (isValueOptional) parts.push(`Without a value: ${impliedValue}.`)
    command.addOption(
      new Option(
        isSwitch || isValueOptional
          ? formatOptionalValueFlag(flagNameOf(key), value)
          : `${flagNameOf(key)} <${value}>`,
        parts.filter((part) => part !== '').join(' '),
      )
        .helpGroup(shown ? 'Settings:' : `${group}:`)
        .hideHelp(shown !== undefined && !shown.includes(key)),
    )
  }
  const ending = shown
    ? 'It accepts all settings of the agent, which starling agent --help lists.'
    : 'Flags override variables (STARLING_SETTLE_MS), which override the file (settleMs: 600). ' +
      'docs/reference/configuration.md explains each setting.'
  command.addHelpText('after', () => `\n${wrapHelpParagraph(ending)}`)
}

const formatOptionalValueFlag = (flag: string, value: string): string =>
  value === 'true|false' ? flag : `${flag} [${value}]`
