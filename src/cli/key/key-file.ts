/** Finds and rewrites this host's cluster key file, and makes the agent reload it. */

import { rm } from 'node:fs/promises'
import { readIdentity } from '../../adapters/store/identity.ts'
import { readStoredLockOuts } from '../../adapters/store/store.ts'
import { ApiError, withApiClient } from '../../api/client.ts'
import { formatKeyChanges, keyChangesFileOf } from '../../config/key-changes.ts'
import { historyBesideLinkOf } from '../../migrations/key-history.ts'
import type { KeyHistory, KeyState } from '../../wire/key-history.ts'
import { journalForSettings } from '../changes/host-changes.ts'
import type { Journal } from '../changes/journal.ts'
import type { JournalFile } from '../changes/journal-file.ts'
import { areSettingsInstalled, rewriteFile } from '../changes/settings.ts'
import { shellOf } from '../find-service.ts'
import { CommandError, type CommonOptions, mutatingCallTimeoutMs } from '../session.ts'
import { findSettingsFile, settingNotEditableError } from '../settings-file.ts'

export interface ClusterKeyFile extends KeyState {
  readonly path: string
  /** True if `starling down --delete-settings` is to remove a key that starling writes here. */
  readonly isInstalled: boolean
  readonly journalFile: JournalFile
  readonly stateDir: string
  readonly isAgentRunning: boolean
  /** The words that run `starling` on this host. */
  readonly starling: string
}

const manualKeyChangeAdvice = 'see "Change the key" in docs/reference/by-hand.md'

/** Locates and reads the cluster key file. Throws a CommandError unless the settings file sets `clusterKeyFile`. */
export async function loadClusterKeyFile(options: CommonOptions): Promise<ClusterKeyFile> {
  const settings = await findSettingsFile(options, 'clusterKey', manualKeyChangeAdvice)
  settings.assertNotOverridden(['clusterKey', 'clusterKeyFile'])
  const { config } = settings.load()
  const { clusterKey: key, clusterKeyFile: path, keyChanges: changes, stateDir } = config
  if (key === undefined)
    throw settingNotEditableError(
      'this cluster has no key',
      'see "Add a key to an open cluster" in docs/reference/by-hand.md',
    )
  if (path === undefined)
    throw settingNotEditableError(
      `the key is in ${settings.path} itself`,
      'copy it to a file, and run starling set --unset clusterKey clusterKeyFile=FILE',
    )
  if (config.clusterKeysAccepted.length > 0)
    throw settingNotEditableError(
      'further keys would go on working',
      `finish the change of keys with starling set --unset ${config.clusterKeyAcceptFile ? 'clusterKeyAcceptFile' : 'clusterKeyAccept'}`,
    )
  const running = settings.runningAgentSettings?.find((each) => each.key === 'clusterKeyFile')
  if (running && running.values.join() !== path)
    throw settingNotEditableError(`the running agent does not read ${path}`, 'restart it first')
  return {
    path,
    isInstalled: areSettingsInstalled(settings.path, settings.service),
    journalFile: journalForSettings(config, settings),
    key,
    changes,
    lockedOut: readStoredLockOuts(stateDir),
    stateDir,
    isAgentRunning: running !== undefined,
    starling: shellOf(settings.service).starling,
  }
}

/**
 * Writes the rotation history and then the key file. A rotation takes effect only once the key file is written, so a
 * crash in between leaves the old key in force.
 */
export async function writeClusterKeyFile(
  { path, isInstalled: takesOver }: Pick<ClusterKeyFile, 'path' | 'isInstalled'>,
  { key, changes }: KeyHistory,
  journal: Journal,
): Promise<void> {
  // An invitation has no finished rotations. The history on disk stays valid if it leads to the same key.
  const contents = `${formatKeyChanges(changes).join('\n')}\n`
  if (changes.length > 0)
    await rewriteFile(journal, { path: keyChangesFileOf(path), contents, takesOver, like: path })
  await rewriteFile(journal, { path, contents: `${key}\n`, takesOver })
  const besideLink = historyBesideLinkOf(path)
  if (changes.length > 0 && besideLink !== keyChangesFileOf(path))
    await rm(besideLink, { force: true })
}

export async function askAgentToReloadClusterKey(socket: string): Promise<void> {
  const answer = await withApiClient(socket, (agent) =>
    agent.call('ReloadKey', {}, mutatingCallTimeoutMs),
  )
  if (!(answer instanceof ApiError)) return
  throw new CommandError(
    answer.code,
    `the agent has not read the key file (${answer.message}): starling status says what is wrong with the file; if it names nothing, restart the agent`,
  )
}

/** Reads this host's node id from the state directory. Returns undefined if no agent has ever run here. */
export const readOwnNodeId = async ({ stateDir }: ClusterKeyFile): Promise<string | undefined> =>
  (await readIdentity(stateDir))?.id
