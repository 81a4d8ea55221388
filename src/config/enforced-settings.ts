/**
 * Lists the staged settings that are in effect, in a file beside the settings file. The state directory has the same
 * list, but a restore may replace it with an older one.
 */

import { readFile } from 'node:fs/promises'
import { overwriteFile } from '../adapters/host/atomic-file.ts'

export const enforcedSettingsFileOf = (settingsFile: string): string => `${settingsFile}.enforced`

/** A missing or unreadable file lists nothing. */
export const readEnforcedSettings = (settingsFile: string): Promise<string[]> =>
  readFile(enforcedSettingsFileOf(settingsFile), 'utf8').then(
    (text) => text.match(/\S+/g) ?? [],
    () => [],
  )

/** Writes in place, because the systemd unit lets the agent change only this one file of the directory. */
export const writeEnforcedSettings = (
  settingsFile: string,
  settings: readonly string[],
): Promise<void> =>
  overwriteFile(enforcedSettingsFileOf(settingsFile), settings.map((each) => `${each}\n`).join(''))
