/**
 * Lists the staged settings that are in effect, in a file beside the settings file. The state directory has the same
 * list, but a restore may replace it with an older one.
 */

import { readFile } from 'node:fs/promises'
import { overwriteFile } from '../adapters/host/atomic-file.ts'
import { ignoreMissingFile } from '../ports/errors.ts'

export const enforcedSettingsFileOf = (settingsFile: string): string => `${settingsFile}.enforced`

/** A missing file lists nothing. Rejects if the file cannot be read. */
export async function readEnforcedSettings(settingsFile: string): Promise<string[]> {
  const text = await readFile(enforcedSettingsFileOf(settingsFile), 'utf8').catch(ignoreMissingFile)
  return text?.match(/\S+/g) ?? []
}

/** Writes in place, because the systemd unit lets the agent change only this one file of the directory. */
export const writeEnforcedSettings = (
  settingsFile: string,
  settings: readonly string[],
): Promise<void> =>
  overwriteFile(enforcedSettingsFileOf(settingsFile), settings.map((each) => `${each}\n`).join(''))
