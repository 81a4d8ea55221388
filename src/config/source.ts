/** Types for the settings read from one source (flags, environment or file): their raw values and locations. */

import { counted } from '../core/text/listed.ts'
import { unquoted } from '../wire/files/text.ts'
import type { Config } from './derived.ts'
import type { Schema } from './schema.ts'

export type Origin = 'flag' | 'environment' | 'file' | 'default'

export interface WrittenValue {
  readonly text: string
  /** Where this value was written. */
  readonly where: string
}

export interface Reading {
  readonly from: Origin
  /** Where the setting was written. Empty for a default. */
  readonly where: string
  readonly values: readonly WrittenValue[]
}

export interface LoadedConfig {
  readonly schema: Schema
  readonly config: Config
  readonly settings: readonly EffectiveSetting[]
  readonly warnings: readonly string[]
}

export interface EffectiveSetting {
  /** Name of the setting. */
  readonly key: string
  /** Its value. Null if it is not set. Secrets are masked. */
  readonly value: Scalar | readonly Scalar[] | null
  /** Where the value comes from. */
  readonly from: Origin
  /** The flag, the variable or `file:line`. Empty for a default. */
  readonly where: string
}

export type Scalar = string | number | boolean

/** Unparsed setting values, by key. */
export type Values = ReadonlyMap<string, readonly string[]>

export interface Source {
  readonly readings: ReadonlyMap<string, Reading>
  readonly problems: readonly Problem[]
}

/** Splits the value of a flag or variable into its items. Lists are comma-separated, such as `a, b,c`. */
export function writtenValues(text: string, isList: boolean, where: string): WrittenValue[] {
  const plain = unquoted(text)
  const texts = isList ? plain.split(',').map(unquoted) : [plain]
  return texts.filter((part) => part !== '' || !isList).map((part) => ({ text: part, where }))
}

/** An error in the configuration. */
export interface Problem {
  /** A flag, a variable, `file:line` or the name of a setting. */
  readonly where: string
  /** What is wrong. */
  readonly message: string
  /** How to fix it. May be empty. */
  readonly mend: string
}

export function printProblems(problems: readonly Problem[]): string {
  const lines = problems.map((problem) => `  ${problemText(problem)}`)
  return [`starling: ${counted(problems.length, 'problem')} in the configuration`, ...lines].join(
    '\n',
  )
}

export const problemText = ({ where, message, mend: fix }: Problem): string =>
  `${where}: ${message}${fix === '' ? '' : `; ${fix}`}`
