/** Lists the effective settings with their sources. Secrets are masked. */

import type { Schema } from './schema.ts'
import type { EffectiveSetting, Reading, Scalar } from './source.ts'

/** The same in the written form. Empty if the setting is not set. */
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

/** Every parser returns scalars, or objects with their text. */
export function shownValue(parsed: unknown): EffectiveSetting['value'] {
  const value = parsed as Printable | readonly Printable[] | undefined
  if (value === undefined) return null
  return isList(value) ? value.map(print) : print(value)
}

type Printable = Scalar | { readonly text: string }

const isList = (value: Printable | readonly Printable[]): value is readonly Printable[] =>
  Array.isArray(value)

const print = (value: Printable): Scalar => (typeof value === 'object' ? value.text : value)
