/** All settings: those of the base, and those of the features. */

import { invariant } from '../core/step/invariant.ts'
import { features } from '../features/features.ts'
import { type Field, groups } from './field.ts'
import { baseFields } from './fields.ts'

/** By key, in reading order. */
export const fields: ReadonlyMap<string, Field> = new Map(
  [baseFields, ...features.map(({ settings = {} }) => settings)]
    .flatMap((declared): [string, Field][] => Object.entries(declared))
    .sort(([, a], [, b]) => groups.indexOf(a.group) - groups.indexOf(b.group)),
)

export const fieldKeys: readonly string[] = [...fields.keys()]

export function fieldOf(key: string): Field {
  const field = fields.get(key)
  invariant(field !== undefined, 'the setting is declared')
  return field
}

export const keysWhere = (holds: (field: Field) => unknown): string[] =>
  fieldKeys.filter((key) => holds(fieldOf(key)))
