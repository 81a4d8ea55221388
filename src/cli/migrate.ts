/** Implements `starling migrate`, which the package runs after an upgrade. */

import { loadConfig } from '../config/config.ts'
import { settingsSchemaOf } from '../config/schema.ts'
import { journalOf } from './changes/host-changes.ts'
import type { CliFeatures } from './feature.ts'
import { CommandError, exitCode } from './session.ts'
import { lockSettings } from './settings-file.ts'
import { findSystemdService } from './systemd.ts'

/** Converts the journal at once, so that any later edit of the settings shows in their checksums. */
export async function migrate({ features }: { readonly features: CliFeatures }): Promise<number> {
  const schema = settingsSchemaOf(features)
  const env = (await findSystemdService())?.environment ?? {}
  const loaded = [env, {}]
    .map((each) => loadConfig({ schema, args: [], env: each }))
    .find(({ ok }) => ok)
  if (!loaded?.ok)
    throw new CommandError('usage', 'the settings cannot be read: see starling config')
  const journal = journalOf({ config: loaded.config, isMainAgent: true })
  if (!(await journal.read()).isConverted) return exitCode.success
  using _lock = await lockSettings(loaded.config.socket)
  await journal.write(await journal.read())
  return exitCode.success
}
