/** Finds the settings, keys and state that `starling down --delete-settings` removes, and names those that stay. */

import { existsSync, lstatSync } from 'node:fs'
import { readdir, readFile, rm, rmdir } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { draftPathOf } from '../../adapters/host/atomic-file.ts'
import { isFileAsWritten, isRegularFile } from '../../adapters/host/own-files.ts'
import { readIdentity } from '../../adapters/store/identity.ts'
import { isContainerListFile, isStateFile } from '../../adapters/store/state-files.ts'
import { enforcedSettingsFileOf } from '../../config/enforced-settings.ts'
import { ignoreMissingFile } from '../../ports/errors.ts'
import { type Change, type Entry, fileEntry, type Undo } from '../changes/entry.ts'
import { defaultSettingsPath } from '../service.ts'
import type { Installation } from './installation.ts'

export const defaultStateDirectory = '/var/lib/starling'

export async function findStoredFiles(
  installation: Installation,
  recorded: readonly Entry[],
): Promise<{ removals: Undo[]; kept: string[] }> {
  const { config, path, isMainAgent } = installation
  const { stateDir, clusterKeyFile, clusterKeyAcceptFile, joinTokenFile } = config
  const entries = [...(await findEnforcedList(installation, recorded)), ...recorded]
  const state = await findStateFiles(stateDir)
  const known = entries.flatMap((each) => (each.kind === 'file' ? each.path : []))
  const candidates = new Set([
    ...[path, clusterKeyFile, clusterKeyAcceptFile, joinTokenFile].flatMap((each) => each ?? []),
    ...(isMainAgent ? await listPaths(dirname(defaultSettingsPath)) : []),
    ...(await listPaths(stateDir)),
  ])
  for (const each of [...known, ...known.map(draftPathOf), ...state]) candidates.delete(each)
  const isJournal = (file: string) =>
    /^journal(-\d+)?(\.removed|\.starling-draft)?$/.test(basename(file))
  return {
    removals: [...(state.length > 0 ? [removalOfState(stateDir, state)] : []), ...entries],
    kept: [
      ...[...candidates].filter((each) => existsSync(each) && !isJournal(each)),
      ...(await findOtherVariables(installation, recorded)),
    ],
  }
}

/** The agent writes this list, which holds nothing but the names of settings. It stays as long as they do. */
async function findEnforcedList(
  { path, settings }: Installation,
  recorded: readonly Entry[],
): Promise<Entry[]> {
  const isOwn = recorded.some(
    (each) => each.kind === 'file' && each.path === path && isFileAsWritten(each),
  )
  const list = enforcedSettingsFileOf(path ?? '')
  if (!isOwn || !isRegularFile(list)) return []
  const text = await readFile(list, 'utf8')
  const isList = (text.match(/.+/g) ?? []).every((line) => settings.some(({ key }) => key === line))
  return isList ? [{ ...fileEntry(list, text), subject: 'settings' }] : []
}

async function findOtherVariables(
  { service }: Installation,
  recorded: readonly Entry[],
): Promise<string[]> {
  const file = service?.environmentFile
  const text = (file && (await readFile(file, 'utf8').catch(ignoreMissingFile))) || ''
  return (text.match(/^[ \t]*STARLING_\w+=.*/gm) ?? [])
    .filter((line) => !recorded.some((each) => each.kind === 'line' && each.text === line))
    .map((line) => `${line.split('=')[0]?.trim()} in ${file}`)
}

/**
 * The agent's files have plain names such as `lock`. In a directory that the operator has chosen, only a node's
 * identity shows that an agent has used those names. It therefore comes last.
 */
async function findStateFiles(directory: string): Promise<string[]> {
  const hasIdentity = Boolean(await readIdentity(directory).catch(() => undefined))
  if (directory !== defaultStateDirectory && !hasIdentity) return []
  const lists = join(directory, 'lists')
  const listFiles = await listPaths(lists)
  const ownLists = listFiles.filter((path) => isContainerListFile(basename(path)))
  const files = (await listPaths(directory)).filter(
    (path) => path !== lists && isStateFile(basename(path)) && isFileOrLock(path),
  )
  const isIdentity = (path: string) => Number(basename(path) === 'identity')
  const isListsOwn =
    lstatSync(lists, { throwIfNoEntry: false })?.isDirectory() &&
    ownLists.length === listFiles.length
  return [
    ...ownLists,
    ...(isListsOwn ? [lists] : []),
    ...files.sort((a, b) => isIdentity(a) - isIdentity(b)),
  ]
}

const removalOfState = (directory: string, paths: readonly string[]): Change => ({
  subject: 'settings',
  action: ['remove', `the node's state in ${directory}`],
  async run() {
    for (const path of paths) await (basename(path) === 'lists' ? rmdir(path) : rm(path))
    // The directory stays if it has other files, or is a mount point.
    if (directory === defaultStateDirectory) await rmdir(directory).catch(() => undefined)
  },
})

const isFileOrLock = (path: string): boolean => isRegularFile(path) || lstatSync(path).isSocket()

const listPaths = async (directory: string): Promise<string[]> =>
  existsSync(`${directory}/`) ? (await readdir(directory)).map((name) => join(directory, name)) : []
