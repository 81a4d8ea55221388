/** Lists the effective settings with their sources. Secrets are masked. */

import type { Pool } from '../core/ip/pool.ts'
import type { Prefix } from '../core/ip/prefix.ts'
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

type Values = ReadonlyMap<string, unknown>

/** Settings that are derived from the pools unless they are set. */
interface Derived {
  readonly pools: readonly Pool[]
  readonly accept: readonly Prefix[]
}

export function effectiveSettings(
  { keys, fieldOf }: Schema,
  derived: Derived,
  settings: Values,
  readings: ReadonlyMap<string, Reading>,
): EffectiveSetting[] {
  return keys.map((key) => {
    const { from = 'default', where = '' } = readings.get(key) ?? {}
    const value = shown(key, derived, settings)
    const isSet = value !== null && String(value) !== ''
    return { key, value: fieldOf(key).secret && isSet ? mask : value, from, where }
  })
}

const mask = '********'

function shown(key: string, derived: Derived, settings: Values): EffectiveSetting['value'] {
  if (key === 'prefixLength') return derived.pools.map((pool) => pool.subnetLength)
  if (key === 'acceptPrefixes') return derived.accept.map(print)
  return shownValue(settings.get(key))
}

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
