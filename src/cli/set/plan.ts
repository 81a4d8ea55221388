/** Computes the new settings file for `starling set`, and rejects changes that would keep the agent from starting. */

import { readFile } from 'node:fs/promises'
import { editSettings, type SettingEdits } from '../../config/edit.ts'
import { decodeSettingsFile, parseSettingsFromYaml } from '../../config/file.ts'
import { didYouMean, flagNameOf } from '../../config/names.ts'
import type { SettingsSchema } from '../../config/schema.ts'
import { type LoadedConfig, splitRawValues } from '../../config/source.ts'
import { errorCodeOf } from '../../ports/errors.ts'
import { assertAdmission } from '../assert-admission.ts'
import { CommandError } from '../session.ts'
import type { SettingsFile } from '../settings-file.ts'

export interface SettingsChangePlan extends LoadedConfig {
  /** The file's current contents. */
  readonly currentContents: Buffer
  /** The new contents of the settings file. Undefined if the file already has the requested values. */
  readonly newContents: string | undefined
}

/** Parses the `key=value` and `--unset` arguments. Throws a CommandError if one is invalid. */
export function parseSettingEdits(
  schema: SettingsSchema,
  { assignments, unset }: Record<'assignments' | 'unset', readonly string[]>,
): SettingEdits {
  const edits = new Map<string, readonly string[] | undefined>()
  const add = (key: string, values: readonly string[] | undefined): void => {
    if (edits.has(key)) throw new CommandError('usage', `${key} is given twice: give it once`)
    edits.set(key, values)
  }
  for (const assignment of assignments) {
    const [name = '', ...rest] = assignment.split('=')
    const key = findSettingKey(schema, name)
    if (!key) throw unknownSettingError(schema, name)
    const values = splitRawValues(rest.join('='), schema.fieldOf(key).list, key)
    if (values.every(({ text }) => text === ''))
      throw new CommandError('usage', `${key} has no value: write ${key}=VALUE, or --unset ${key}`)
    add(
      key,
      values.map(({ text }) => text),
    )
  }
  // Allow unsetting an unknown name: it may be a typo in the file that keeps the agent from starting.
  for (const name of unset) add(findSettingKey(schema, name) ?? name, undefined)
  if (edits.size === 0)
    throw new CommandError('usage', 'name a setting, such as: starling set encrypt=required')
  return edits
}

/** Looks up a setting by its key or by its flag name, such as `open-forward`. */
const findSettingKey = ({ keys }: SettingsSchema, name: string): string | undefined =>
  keys.find((key) => key === name || flagNameOf(key) === `--${name}`)

function unknownSettingError({ keys }: SettingsSchema, name: string): CommandError {
  const fix = didYouMean(name, keys) ?? 'starling config lists them all'
  return new CommandError('usage', `${JSON.stringify(name)} is not a setting: ${fix}`)
}

/** Applies the edits in memory and validates the result. Throws a CommandError if it is invalid. */
export async function planSettingEdits(
  file: SettingsFile,
  requested: SettingEdits,
): Promise<SettingsChangePlan> {
  const { schema, path } = file
  const currentContents = await readFile(path).catch((thrown) => {
    throw new CommandError(
      'unreadable',
      `cannot read ${path} (${errorCodeOf(thrown)}): run it as root`,
    )
  })
  const text = decodeSettingsFile(currentContents)
  const { rawSettings } = parseSettingsFromYaml(schema, text, path)
  const valuesInFile = (key: string) => rawSettings.get(key)?.values.map((value) => value.text)
  for (const key of requested.keys())
    if (!schema.keys.includes(key) && !text.includes(key)) throw unknownSettingError(schema, key)
  const isChanged = ([key, values]: readonly [string, readonly string[] | undefined]) =>
    !schema.keys.includes(key) || values?.join() !== valuesInFile(key)?.join()
  const edits = new Map([...requested].filter(isChanged))
  const staged = stagedKeysAfterEdits(schema, edits, valuesInFile('staged') ?? [])
  if (!requested.has('staged') && isChanged(['staged', staged])) edits.set('staged', staged)
  file.assertNotOverridden([...requested.keys(), ...edits.keys()])
  const edited = edits.size > 0 ? editSettings(schema, text, edits) : undefined
  const loaded = file.load(edited)
  assertAdmission(loaded)
  return { ...loaded, currentContents, newContents: edited }
}

/**
 * Returns the new value of `staged`, the list of settings that take effect only once all hosts are ready. Only changed
 * settings are added, so that repeating a `starling set` command does not restart a rollout.
 */
function stagedKeysAfterEdits(
  schema: SettingsSchema,
  edits: SettingEdits,
  before: readonly string[],
): string[] | undefined {
  const added = schema
    .keysWhere(({ stagedValue }) => stagedValue)
    .filter((key) => edits.get(key)?.join().toLowerCase() === schema.fieldOf(key).stagedValue)
  const all = [...before.filter((key) => !edits.has(key)), ...added]
  return all.length > 0 ? all : undefined
}
