/** Lists the effective settings with their sources. Secrets are masked. */

import type { Schema } from './schema.ts'
import type { EffectiveSetting, Reading, Scalar } from './source.ts'

/** An effective setting with its value as a list of strings. The list is empty if the setting is unset. */
export interface WrittenSetting extends Omit<EffectiveSetting, 'value'> {
  readonly values: readonly string[]
}

export const writtenSetting = ({ value, ...setting }: EffectiveSetting): WrittenSetting => ({
  ...setting,
  values: [value ?? []].flat().map(String),
})

export function effectiveSettings(
  { keys, fieldOf }: Schema,
  values: ReadonlyMap<string, unknown>,
  readings: ReadonlyMap<string, Reading>,
): EffectiveSetting[] {
  return keys.map((key) => {
    const { from = 'default', where = '' } = readings.get(key) ?? {}
    const value = shownValue(values.get(key))
    const isSet = value !== null && String(value) !== ''
    return { key, value: fieldOf(key).secret && isSet ? mask : value, from, where }
  })
}

const mask = '********'

/** Converts a parsed value for display. Parsers return only scalars, or objects with a `text` property. */
export function shownValue(parsed: unknown): EffectiveSetting['value'] {
  const value = parsed as Printable | readonly Printable[] | undefined
  if (value === undefined) return null
  return isList(value) ? value.map(print) : print(value)
}

type Printable = Scalar | { readonly text: string }

const isList = (value: Printable | readonly Printable[]): value is readonly Printable[] =>
  Array.isArray(value)

const print = (value: Printable): Scalar => (typeof value === 'object' ? value.text : value)
