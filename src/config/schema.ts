/** Combines the agent's base settings with the features' settings into one schema. */

import { invariant } from '../core/step/invariant.ts'
import {
  type SettingField,
  type SettingFields,
  type SettingValuesOf,
  settingGroups,
} from './field.ts'
import { type BaseSettings, baseSettingFields } from './fields.ts'

export interface FeatureSettings<FeatureFields extends SettingFields = Record<never, never>> {
  readonly settings?: FeatureFields
  /** Validates combinations of settings. Settings that failed to parse are absent from `parsed`. */
  validateSettings?(
    parsed: Partial<BaseSettings & SettingValuesOf<FeatureFields>>,
    reportInvalid: InvalidSettingReporter,
  ): void
}

/** Reports an invalid setting. */
export type InvalidSettingReporter = (key: string, message: string, fix: string) => void

export interface SettingsSchema {
  /** The keys of all settings, in the order of the help and the documentation. */
  readonly keys: readonly string[]
  readonly features: readonly FeatureSettings[]
  fieldOf(key: string): SettingField
  keysWhere(predicate: (field: SettingField) => unknown): string[]
}

export function settingsSchemaOf(features: readonly FeatureSettings[]): SettingsSchema {
  const fields = new Map(
    [baseSettingFields, ...features.map(({ settings = {} }) => settings)]
      .flatMap((declared): [string, SettingField][] => Object.entries(declared))
      .sort(([, a], [, b]) => settingGroups.indexOf(a.group) - settingGroups.indexOf(b.group)),
  )
  const keys = [...fields.keys()]
  const fieldOf = (key: string): SettingField => {
    const field = fields.get(key)
    invariant(field !== undefined, 'the setting is declared')
    return field
  }
  return {
    keys,
    features,
    fieldOf,
    keysWhere: (predicate) => keys.filter((key) => predicate(fieldOf(key))),
  }
}
