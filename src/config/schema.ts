/** Combines the agent's base settings with the features' settings into one schema. */

import { invariant } from '../core/step/invariant.ts'
import { type Field, type Fields, groups, type ValuesOf } from './field.ts'
import { baseFields, type Settings } from './fields.ts'

export interface FeatureSettings<Own extends Fields = Record<never, never>> {
  readonly settings?: Own
  /** Validates combinations of settings. Settings that failed to parse are absent from `parsed`. */
  check?(parsed: Partial<Settings & ValuesOf<Own>>, refuse: Refuse): void
}

/** Reports an invalid setting. */
export type Refuse = (key: string, message: string, fix: string) => void

export interface Schema {
  /** The keys of all settings, in the order of the help and the documentation. */
  readonly keys: readonly string[]
  readonly features: readonly FeatureSettings[]
  fieldOf(key: string): Field
  keysWhere(holds: (field: Field) => unknown): string[]
}

export function schemaOf(features: readonly FeatureSettings[]): Schema {
  const fields = new Map(
    [baseFields, ...features.map(({ settings = {} }) => settings)]
      .flatMap((declared): [string, Field][] => Object.entries(declared))
      .sort(([, a], [, b]) => groups.indexOf(a.group) - groups.indexOf(b.group)),
  )
  const keys = [...fields.keys()]
  const fieldOf = (key: string): Field => {
    const field = fields.get(key)
    invariant(field !== undefined, 'the setting is declared')
    return field
  }
  return {
    keys,
    features,
    fieldOf,
    keysWhere: (holds) => keys.filter((key) => holds(fieldOf(key))),
  }
}
