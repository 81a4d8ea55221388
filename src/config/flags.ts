/** Reads settings from command-line flags. */

import { parseArgs } from 'node:util'
import { unquote } from '../wire/files/text.ts'
import type { SettingField } from './field.ts'
import { configFileFlag, didYouMean, flagNameOf } from './names.ts'
import type { SettingsSchema } from './schema.ts'
import {
  type ConfigProblem,
  type RawSetting,
  type SettingsSource,
  splitRawValues,
} from './source.ts'

export interface SettingsFromFlags extends SettingsSource {
  readonly settingsFilePath: string | undefined
}

/** Parses the settings in `args`. `commandFlags` lists the caller's own boolean flags, which are skipped. */
export function parseSettingsFromFlags(
  schema: SettingsSchema,
  args: readonly string[],
  commandFlags: readonly string[],
): SettingsFromFlags {
  const flags: SettingsByFlag = new Map(
    schema.keys.map((key) => [flagNameOf(key), { key, ...schema.fieldOf(key) }]),
  )
  const known = [...flags.keys(), configFileFlag, ...commandFlags]
  const rawSettings = new Map<string, RawSetting>()
  const problems: ConfigProblem[] = []
  let settingsFilePath: string | undefined
  let previous: Token | undefined
  for (const token of mergeBooleanFlagValues(tokenize(args, flags, commandFlags), flags)) {
    const before = previous
    previous = token
    if (token.kind === 'positional') {
      if (!followsInvalidFlag(before, known)) {
        problems.push({
          where: `argument ${JSON.stringify(token.value)}`,
          message: 'is not expected',
          mend: 'every setting is a flag with a value, such as --seed 10.0.1.70',
        })
      }
      continue
    }
    if (token.kind !== 'option') continue
    const flag = token.rawName
    if (commandFlags.includes(flag)) {
      // Reject `--flag=value` for the command's own boolean flags. The command looks for exactly `--dry-run`, for
      // example, so it would overlook `--dry-run=true` and make real changes.
      if (token.value !== undefined)
        problems.push({ where: flag, message: 'takes no value here', mend: `write only ${flag}` })
      continue
    }
    const { key, isSwitch, list = false } = flags.get(flag) ?? {}
    const value = token.value ?? (isSwitch ? 'true' : undefined)
    if (key === undefined && flag !== configFileFlag) {
      const mend = didYouMean(flag, known) ?? 'starling agent --help lists them all'
      problems.push({ where: flag, message: 'is an unknown flag', mend })
    } else if (value === undefined || known.includes(value)) {
      problems.push({ where: flag, message: 'has no value', mend: `write ${flag} VALUE` })
    } else if (key === undefined) {
      settingsFilePath = unquote(value)
    } else {
      const written = splitRawValues(value, list, flag)
      const earlier = rawSettings.get(key)
      if (earlier && !list) {
        problems.push({ where: flag, message: 'is given twice', mend: 'give it once' })
      }
      const values = [...(earlier?.values ?? []), ...written]
      rawSettings.set(key, { from: 'flag', where: flag, values })
    }
  }
  return { rawSettings, problems, settingsFilePath }
}

/**
 * Extracts a flag that is not a setting, with its value. `value` is undefined if the flag is absent, and empty if the
 * flag has no value.
 */
export function extractOption(
  args: readonly string[],
  flag: string,
): { value: string | undefined; rest: string[] } {
  const at = args.findIndex((arg) => arg === flag || arg.startsWith(`${flag}=`))
  if (at < 0) return { value: undefined, rest: [...args] }
  const [own = '', following = '-'] = args.slice(at)
  if (own === flag && !following.startsWith('-'))
    return { value: following, rest: args.toSpliced(at, 2) }
  return { value: own.slice(flag.length + 1), rest: args.toSpliced(at, 1) }
}

type Token =
  | { readonly kind: 'option'; readonly rawName: string; readonly value: string | undefined }
  | { readonly kind: 'positional'; readonly value: string }
  | { readonly kind: 'option-terminator' }

type SettingsByFlag = ReadonlyMap<string, SettingField & { readonly key: string }>

function tokenize(
  args: readonly string[],
  flags: SettingsByFlag,
  commandFlags: readonly string[],
): readonly Token[] {
  const options = new Map<string, { type: 'string' | 'boolean' }>()
  for (const flag of [...flags.keys(), configFileFlag]) {
    options.set(flag.slice(2), { type: flags.get(flag)?.isSwitch ? 'boolean' : 'string' })
  }
  for (const flag of commandFlags) options.set(flag.slice(2), { type: 'boolean' })
  const { tokens } = parseArgs({
    args: [...args],
    options: Object.fromEntries(options),
    strict: false,
    tokens: true,
  })
  return tokens as readonly Token[]
}

/** Merges a boolean flag and a separate value after it, such as `--discover off`, into one token. */
function mergeBooleanFlagValues(tokens: readonly Token[], flags: SettingsByFlag): readonly Token[] {
  const valueAfter = (index: number): string | undefined => {
    const token = tokens[index]
    const next = tokens[index + 1]
    if (token?.kind !== 'option' || token.value !== undefined || next?.kind !== 'positional') return
    const field = flags.get(token.rawName)
    return field?.isSwitch && 'value' in field.parse([next.value]) ? next.value : undefined
  }
  return tokens.flatMap((token, index): Token[] => {
    if (token.kind === 'option') return [{ ...token, value: token.value ?? valueAfter(index) }]
    return valueAfter(index - 1) === undefined ? [token] : []
  })
}

/**
 * True if an argument follows an invalid flag. Such an argument gets no error of its own, so that `--typo 5` is
 * reported only once.
 */
const followsInvalidFlag = (
  previousToken: Token | undefined,
  knownFlags: readonly string[],
): boolean =>
  previousToken?.kind === 'option' &&
  (!knownFlags.includes(previousToken.rawName) || knownFlags.includes(previousToken.value ?? ''))
