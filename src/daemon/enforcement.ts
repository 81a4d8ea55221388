/** Keeps what the agent has enforced in places that a restore of the state directory does not reach. */

import { readTableSets } from '../adapters/firewall/managed-nft-table.ts'
import { ProgramError } from '../adapters/firewall/program.ts'
import type { Log } from '../adapters/telemetry/log.ts'
import {
  enforcedSettingsFileOf,
  readEnforcedSettings,
  writeEnforcedSettings,
} from '../config/enforced-settings.ts'
import type { LoadedConfig } from '../config/source.ts'
import type { NftSetElements, NftTableDefinition } from '../core/kernel/tables/table.ts'
import { firewallTableName } from '../core/text/device-names.ts'
import type { StoredState } from '../core/vocabulary/effect.ts'
import { errorCodeOf } from '../ports/errors.ts'
import type { Store } from '../ports/store.ts'

/** Adds the evidence of the kernel and of the settings directory to the stored state. */
export async function addEnforcement(
  stored: StoredState,
  { config, settings, settingsFile }: LoadedConfig,
  ownTables: readonly NftTableDefinition[],
): Promise<StoredState> {
  const isOn = (setting: string | undefined) =>
    settings.some(({ key, value }) => key === setting && value !== 'off')
  const tables = new Map<string, NftSetElements>()
  for (const table of ownTables.filter(({ enforces }) => isOn(enforces))) {
    const sets = await readTableSets(firewallTableName(config.protocol), table).catch(
      ignoreProgramError,
    )
    if (sets) tables.set(table.name, sets)
  }
  const listed = settingsFile
    ? await readEnforcedSettings(settingsFile).catch((thrown) => {
        // Only a staged setting could be taken back.
        if (config.staged.length === 0) return []
        throw new Error(
          `cannot read ${enforcedSettingsFileOf(settingsFile)} (${errorCodeOf(thrown)}), which says whether a staged setting is in effect: let the agent read it, or remove the setting staged`,
        )
      })
    : []
  const inEffect = [...new Set([...(stored.own.inEffect ?? []), ...listed])]
  return { ...stored, tables, own: { ...stored.own, ...(inEffect.length > 0 && { inEffect }) } }
}

/** The agent reports a missing or broken nft when it writes the table. */
function ignoreProgramError(thrown: unknown): undefined {
  if (thrown instanceof ProgramError) return undefined
  throw thrown
}

/** Returns a store that also lists the settings in effect beside the settings file. */
export async function alsoStoreBesideSettings(
  store: Store,
  settingsFile: string | undefined,
  log: Pick<Log, 'warn'>,
): Promise<Store> {
  if (!settingsFile) return store
  // If the file cannot be read, it is written once a setting takes effect.
  let listed: readonly string[] = await readEnforcedSettings(settingsFile).catch(() => [])
  return {
    ...store,
    async persistOwnState(own) {
      const { inEffect = [] } = own
      if (inEffect.join() !== listed.join()) {
        listed = inEffect
        await writeEnforcedSettings(settingsFile, inEffect).catch((thrown) =>
          log.warn(
            `cannot write ${enforcedSettingsFileOf(settingsFile)} (${errorCodeOf(thrown)}): once status no longer reports setting-staged, remove the setting staged`,
          ),
        )
      }
      await store.persistOwnState(own)
    },
  }
}
