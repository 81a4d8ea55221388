/** Types for the settings read from one source (flags, environment or file): their raw values and locations. */

import { formatCountedNoun } from '../core/text/format-list.ts'
import { unquote } from '../wire/files/text.ts'
import type { Config } from './derived.ts'
import type { SettingsSchema } from './schema.ts'

export type SettingOrigin = 'flag' | 'environment' | 'file' | 'default'

export interface RawSettingValue {
  readonly text: string
  /** The flag, environment variable or `file:line` that gave this value. */
  readonly where: string
}

export interface RawSetting {
  readonly from: SettingOrigin
  /** The flag, environment variable or `file:line` that set the setting. Empty for a default. */
  readonly where: string
  readonly values: readonly RawSettingValue[]
}

export interface LoadedConfig {
  readonly schema: SettingsSchema
  readonly config: Config
  readonly settings: readonly EffectiveSetting[]
  readonly warnings: readonly string[]
  /** The path of the settings file, if there is one. */
  readonly settingsFile?: string
}

export interface EffectiveSetting {
  /** Name of the setting. */
  readonly key: string
  /** Its value. Null if it is not set. Secrets are masked. */
  readonly value: Scalar | readonly Scalar[] | null
  /** Where the value comes from. */
  readonly from: SettingOrigin
  /** The flag, environment variable or `file:line` that set the value. Empty for a default. */
  readonly where: string
}

export type Scalar = string | number | boolean

/** Unparsed setting values, by key. */
export type RawSettingValues = ReadonlyMap<string, readonly string[]>

export interface SettingsSource {
  readonly rawSettings: ReadonlyMap<string, RawSetting>
  readonly problems: readonly ConfigProblem[]
}

/** Splits the value of a flag or variable into its items. Lists are comma-separated, such as `a, b,c`. */
export function splitRawValues(text: string, isList: boolean, where: string): RawSettingValue[] {
  const plain = unquote(text)
  const texts = isList ? plain.split(',').map(unquote) : [plain]
  return texts.filter((part) => part !== '' || !isList).map((part) => ({ text: part, where }))
}

/** An error in the configuration. */
export interface ConfigProblem {
  /** Where the error is: a flag, an environment variable, `file:line` or the name of a setting. */
  readonly where: string
  /** What is wrong. */
  readonly message: string
  /** How to fix it. May be empty. */
  readonly mend: string
}

export function formatConfigProblems(problems: readonly ConfigProblem[]): string {
  const lines = problems.map((problem) => `  ${formatConfigProblem(problem)}`)
  return [
    `starling: ${formatCountedNoun(problems.length, 'problem')} in the configuration`,
    ...lines,
  ].join('\n')
}

export const formatConfigProblem = ({ where, message, mend: fix }: ConfigProblem): string =>
  `${where}: ${message}${fix === '' ? '' : `; ${fix}`}`
