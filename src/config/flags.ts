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
  readonly file: string | undefined
}

/** Parses the settings in `args`. `others` lists the caller's own boolean flags, which are skipped. */
export function readFlags(
  schema: SettingsSchema,
  args: readonly string[],
  others: readonly string[],
): SettingsFromFlags {
  const flags: Flags = new Map(
    schema.keys.map((key) => [flagNameOf(key), { key, ...schema.fieldOf(key) }]),
  )
  const known = [...flags.keys(), configFileFlag, ...others]
  const readings = new Map<string, RawSetting>()
  const problems: ConfigProblem[] = []
  let file: string | undefined
  let previous: Token | undefined
  for (const token of joined(tokenize(args, flags, others), flags)) {
    const before = previous
    previous = token
    if (token.kind === 'positional') {
      if (!belongsToMistake(before, known)) {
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
    if (others.includes(flag)) {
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
      file = unquote(value)
    } else {
      const written = splitRawValues(value, list, flag)
      const earlier = readings.get(key)
      if (earlier && !list) {
        problems.push({ where: flag, message: 'is given twice', mend: 'give it once' })
      }
      const values = [...(earlier?.values ?? []), ...written]
      readings.set(key, { from: 'flag', where: flag, values })
    }
  }
  return { readings, problems, file }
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

type Flags = ReadonlyMap<string, SettingField & { readonly key: string }>

function tokenize(
  args: readonly string[],
  flags: Flags,
  others: readonly string[],
): readonly Token[] {
  const options = new Map<string, { type: 'string' | 'boolean' }>()
  for (const flag of [...flags.keys(), configFileFlag]) {
    options.set(flag.slice(2), { type: flags.get(flag)?.isSwitch ? 'boolean' : 'string' })
  }
  for (const flag of others) options.set(flag.slice(2), { type: 'boolean' })
  const { tokens } = parseArgs({
    args: [...args],
    options: Object.fromEntries(options),
    strict: false,
    tokens: true,
  })
  return tokens as readonly Token[]
}

/** Merges a boolean flag and a separate value after it, such as `--discover off`, into one token. */
function joined(tokens: readonly Token[], flags: Flags): readonly Token[] {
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
 * True if `before`, the token that precedes an argument, is an invalid flag. The argument then gets no error of its
 * own, so that `--typo 5` is reported once rather than twice.
 */
const belongsToMistake = (before: Token | undefined, known: readonly string[]): boolean =>
  before?.kind === 'option' &&
  (!known.includes(before.rawName) || known.includes(before.value ?? ''))
