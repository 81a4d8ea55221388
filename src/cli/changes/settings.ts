/** Creates the settings and the key for `starling up`, and finds them for `starling down --delete-settings`. */

import { existsSync } from 'node:fs'
import { mkdir, readdir, readFile, rm, rmdir, writeFile } from 'node:fs/promises'
import { basename, dirname, join, resolve } from 'node:path'
import { createNewFileAtomically } from '../../adapters/host/atomic-file.ts'
import { isContainerListFile, isStateFile } from '../../adapters/store/state-files.ts'
import { enforcedSettingsFileOf } from '../../config/enforced-settings.ts'
import { readKeyListFile } from '../../config/file.ts'
import { keyChangesFilesOf } from '../../config/key-changes.ts'
import { errorCodeOf } from '../../ports/errors.ts'
import type { Installation } from '../down/installation.ts'
import { defaultSettingsPath } from '../service.ts'
import { CommandError, wrapWriteErrors } from '../session.ts'
import { temporaryFilePathOf } from '../settings-file.ts'
import { type Change, commandThatOnlySays, removalOfFiles, shellLine, type Undo } from './change.ts'

const settingsDirectory = dirname(defaultSettingsPath)

/** `files` maps each path to its contents. The path is also the id of the file's entry. */
export const creationOfSettings = (files: ReadonlyMap<string, string>): Required<Change> => ({
  subject: 'settings',
  action: ['write', [...files.keys()].join(' and ')],
  undo: [...files.keys()].map((id) => ({
    ...removalOfFiles('settings', [id, temporaryFilePathOf(id)]),
    id,
  })),
  async run() {
    for (const [file, text] of files)
      await wrapWriteErrors(file, async () => {
        await mkdir(dirname(file), { recursive: true, mode: 0o700 })
        await createNewFileAtomically(file, text, 0o600, temporaryFilePathOf(file))
      })
  },
})

export async function findSettings(
  installation: Installation,
  recorded: readonly Undo[],
): Promise<{ removals: Undo[]; foreignKeys: string[] }> {
  const { stateDir, clusterKeyFile, clusterKeyAcceptFile, joinTokenFile } = installation.config
  const written = listWrittenFiles(installation, recorded)
  const named = [clusterKeyFile, clusterKeyAcceptFile, joinTokenFile].flatMap((each) => each ?? [])
  const found = installation.isMainAgent ? await findKeyFiles(settingsDirectory) : []
  const state = await findStateFiles(stateDir)
  const environmentFile = installation.service?.environmentFile ?? ''
  const variables = existsSync(environmentFile) ? await readFile(environmentFile, 'utf8') : ''
  const remainingVariables = variables.replace(/^\s*STARLING_.*\n?/gm, '')
  const removals = [
    state.length > 0 && {
      ...removal(`the node's state in ${stateDir}`, () => removeFiles(state)),
      command: commandToPurge(state, '/var/lib/starling'),
    },
    remainingVariables !== variables &&
      removal(`the variables in ${environmentFile}`, () =>
        writeFile(environmentFile, remainingVariables),
      ),
    written.length > 0 && {
      ...removal(written.join(' and '), () => removeFiles(written)),
      command: commandToPurge(written, settingsDirectory),
    },
    // `written` has their files.
    ...recorded.map((undo) => ({ ...undo, check: 'false' })),
  ]
  return {
    removals: removals.filter((each) => each !== false),
    foreignKeys: [...new Set([...named, ...found])].filter(
      (each) => existsSync(each) && !written.includes(each),
    ),
  }
}

function listWrittenFiles(
  { config: { clusterKeyFile, keyChanges }, path, isMainAgent }: Installation,
  recorded: readonly Undo[],
): string[] {
  const key = resolve(dirname(path ?? ''), 'cluster.key')
  // Outside /etc/starling, a `cluster.key` may belong to another program, so delete it only if the settings refer to
  // it.
  const isOwnKey =
    dirname(key) === settingsDirectory
      ? isMainAgent || !existsSync(defaultSettingsPath)
      : clusterKeyFile === key
  // If the cluster key was ever rotated, the key file now holds a key that starling generated. In that case delete the
  // file, even if the operator created it.
  const rotated = clusterKeyFile && keyChanges.length > 0 ? [clusterKeyFile] : []
  const ownKeys = [...(path && isOwnKey ? [key] : []), ...rotated]
  const files = new Set([
    ...(path ? [path, enforcedSettingsFileOf(path)] : []),
    ...ownKeys.flatMap((each) => [each, ...keyChangesFilesOf(each)]),
    ...recorded.map(({ id }) => id),
  ])
  return [...files].flatMap((each) => [each, temporaryFilePathOf(each)]).filter(existsSync)
}

const removal = (what: string, remove: () => Promise<void>): Undo => ({
  id: `removal of ${what}`,
  subject: 'settings',
  action: ['remove', what],
  run: () =>
    remove().catch((thrown) => {
      const cause = `cannot remove ${what} (${errorCodeOf(thrown)})`
      throw new CommandError('not-removed', `${cause}: check its disk`)
    }),
})

/** A package deletes only in its own directories. */
function commandToPurge(paths: readonly string[], directory: string): string {
  const { own = [], other } = Object.groupBy(paths, (path) =>
    dirname(path) === directory ? 'own' : 'other',
  )
  const remark = other ? [commandThatOnlySays(`kept ${other.join(' and ')}`)] : []
  return [shellLine('rm', '-rf', ...own), ...remark].join(' && ')
}

/**
 * Returns the paths that the agent created in the state directory: its state files and its `lists` subdirectory. A
 * plain file named `lists` is not the agent's, and is skipped.
 */
async function findStateFiles(directory: string): Promise<string[]> {
  const entries = existsSync(directory) ? await readdir(directory, { withFileTypes: true }) : []
  return entries
    .filter((entry) => (entry.name === 'lists' ? entry.isDirectory() : isStateFile(entry.name)))
    .map(({ name }) => join(directory, name))
}

/** Finds all key files in a directory. A manual key change can leave files behind that no setting refers to. */
async function findKeyFiles(directory: string): Promise<string[]> {
  const entries = await readdir(directory, { withFileTypes: true }).catch(() => [])
  return entries
    .filter((entry) => entry.isFile())
    .map(({ name }) => join(directory, name))
    .filter((file) => {
      const keys = readKeyListFile(file, file)
      return !('mend' in keys) && keys.length > 0
    })
}

/** Removes the files, and then their directory if it is named `starling` and is empty. */
async function removeFiles(paths: readonly string[]): Promise<void> {
  for (const path of paths)
    await (basename(path) === 'lists' ? removeContainerListFiles(path) : rm(path))
  const directory = dirname(paths[0] ?? '')
  if (directory.endsWith('/starling')) await rmdir(directory).catch(() => undefined)
}

/**
 * Removes the files in which the agent stores the nodes' lists of containers. Also removes `directory`, unless it
 * contains other files.
 */
async function removeContainerListFiles(directory: string): Promise<void> {
  const names = await readdir(directory)
  for (const name of names.filter(isContainerListFile)) await rm(join(directory, name))
  if (names.every(isContainerListFile)) await rmdir(directory)
}
