/** Lists the effective settings with their sources. Secrets are masked. */

import type { SettingsSchema } from './schema.ts'
import type { EffectiveSetting, RawSetting, Scalar } from './source.ts'

/** An effective setting with its value as a list of strings. The list is empty if the setting is unset. */
export interface StringifiedSetting extends Omit<EffectiveSetting, 'value'> {
  readonly values: readonly string[]
}

export const stringifySetting = ({ value, ...setting }: EffectiveSetting): StringifiedSetting => ({
  ...setting,
  values: [value ?? []].flat().map(String),
})

export function effectiveSettings(
  { keys, fieldOf }: SettingsSchema,
  values: ReadonlyMap<string, unknown>,
  rawSettings: ReadonlyMap<string, RawSetting>,
): EffectiveSetting[] {
  return keys.map((key) => {
    const { from = 'default', where = '' } = rawSettings.get(key) ?? {}
    const value = toDisplayValue(values.get(key))
    const isSet = value !== null && String(value) !== ''
    return { key, value: fieldOf(key).secret && isSet ? secretMask : value, from, where }
  })
}

const secretMask = '********'

/** Converts a parsed value for display. Parsers return only scalars, or objects with a `text` property. */
export function toDisplayValue(parsed: unknown): EffectiveSetting['value'] {
  const value = parsed as Printable | readonly Printable[] | undefined
  if (value === undefined) return null
  return isList(value) ? value.map(toScalar) : toScalar(value)
}

type Printable = Scalar | { readonly text: string }

const isList = (value: Printable | readonly Printable[]): value is readonly Printable[] =>
  Array.isArray(value)

const toScalar = (value: Printable): Scalar => (typeof value === 'object' ? value.text : value)
