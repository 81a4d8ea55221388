/** Finds the settings with which starling runs or last ran on this host, and removes them on request. */

import { existsSync } from 'node:fs'
import { readdir, readFile, rm, rmdir, writeFile } from 'node:fs/promises'
import { basename, dirname, join, resolve } from 'node:path'
import { isListFile, isStateFile } from '../../adapters/store/state-files.ts'
import { ApiError, talkTo } from '../../api/client.ts'
import { loadConfig } from '../../config/config.ts'
import type { Config } from '../../config/derived.ts'
import type { Environment } from '../../config/environment.ts'
import { readKeysFile } from '../../config/file.ts'
import { readFlags } from '../../config/flags.ts'
import { changesFileOf } from '../../config/key-changes.ts'
import { fileVariable, flagOf } from '../../config/names.ts'
import type { Schema } from '../../config/schema.ts'
import { problemText } from '../../config/source.ts'
import { codeOf } from '../../ports/thrown.ts'
import { writtenEnvironment } from '../../wire/files/text.ts'
import type { InstalledAgent } from '../runtime.ts'
import { answerMs, CommandError, statusOf } from '../session.ts'
import { draftOf } from '../settings-file.ts'
import type { Steps } from '../steps.ts'
import { readService, usualSettings, variablesFile } from '../up/service.ts'

export interface Installation extends InstalledAgent {
  /** The flags and variables that start its agent. */
  readonly args: readonly string[]
  readonly env: Environment
  /** The settings file. Undefined if there is none. */
  readonly path: string | undefined
  readonly hasService: boolean
}

/** `others`: the command's flags that are no settings. Throws a CommandError. */
export async function findInstallation(
  schema: Schema,
  args: readonly string[],
  others: readonly string[],
): Promise<Installation> {
  const load = (words: readonly string[], given: Environment): Config => {
    const loaded = loadConfig({ schema, args: words, env: given, others })
    if (loaded.ok) return loaded.config
    throw new CommandError('usage', loaded.problems.map(problemText).join('. '))
  }
  const settingsOf = (words: readonly string[], variables: Environment, usual = '') => {
    const named =
      readFlags(schema, words, others).file ?? writtenEnvironment(variables)[fileVariable]
    const path = [named || usual].find((each) => existsSync(each))
    const env = { ...variables, [fileVariable]: path ?? '' }
    return { config: load(words, env), args, env, path }
  }
  // The service may name a file that is gone. If the operator does, the defaults would be those of another agent.
  const own = writtenEnvironment(process.env)[fileVariable]
  if (own && !existsSync(own) && readFlags(schema, args, others).file === undefined)
    load([], { [fileVariable]: own })
  const service = await readService()
  const usual = settingsOf(args, { ...service, ...process.env }, usualSettings)
  // With another socket, the operator means a second agent on this host.
  const first = settingsOf([], service ?? {}, usualSettings)
  const isUsual = usual.config.socket === first.config.socket
  const written = isUsual
    ? { ...usual, isUsual, hasService: service !== undefined }
    : { ...settingsOf(args, process.env), isUsual, hasService: false }
  const { socket } = written.config
  const answers = await talkTo(socket, (agent) =>
    Promise.all([statusOf(agent), agent.call('Settings', {}, answerMs)]),
  )
  if (answers instanceof ApiError) {
    if (!answers.isAbsence) throw new CommandError(answers.code, answers.message)
    const hasFirst = first.path !== undefined || existsSync(first.config.socket)
    if (!isUsual && hasFirst) refuseShared(written.config, first.config)
    return { ...written, status: undefined }
  }
  const [status, { settings }] = answers
  // An agent that was started by hand has its own places.
  const places = schema.keysWhere(({ isPlace }) => isPlace)
  const words = places.flatMap((key) => {
    const [value] = settings.find((each) => each.key === key)?.values ?? []
    return value === undefined ? [] : `${flagOf(key)}=${value}`
  })
  const running = Object.entries(load(words, {})).filter(([key]) => places.includes(key))
  return { ...written, status, config: { ...written.config, ...Object.fromEntries(running) } }
}

/** A stopped agent cannot report its places, and the defaults are those of the first agent. */
function refuseShared(second: Config, first: Config): void {
  const shared = (['stateDir', 'bridge', 'protocol'] as const).filter(
    (key) => second[key] === first[key] && second[key] !== '',
  )
  if (shared.length === 0) return
  throw new CommandError(
    'usage',
    `nothing was changed, because no agent answers on ${second.socket}, and its settings would be those of this host's usual agent: give its own ${shared.map(flagOf).join(', ')}, or leave out --socket`,
  )
}

export async function removeSettings(
  { config, path, isUsual, hasService }: Installation,
  steps: Steps,
): Promise<void> {
  const { stateDir, clusterKeyFile, clusterKeyAcceptFile, joinTokenFile, keyChanges } = config
  const key = join(dirname(path ?? ''), 'cluster.key')
  // In any directory but starling's, the key may be another program's.
  const isOwnKey =
    resolve(dirname(key)) === dirname(usualSettings)
      ? isUsual || !existsSync(usualSettings)
      : clusterKeyFile === resolve(key)
  // A rotation has replaced the operator's key by one of starling's.
  const rotated = clusterKeyFile && keyChanges.length > 0 ? [clusterKeyFile] : []
  const ownKeys = new Set([...(path && isOwnKey ? [resolve(key)] : []), ...rotated])
  const written = [
    ...(path ? [path] : []),
    ...[...ownKeys].flatMap((each) => [each, changesFileOf(each)]),
  ]
    .flatMap((each) => [each, draftOf(each)])
    .filter(existsSync)
  const named = [clusterKeyFile, clusterKeyAcceptFile, joinTokenFile].flatMap((each) => each ?? [])
  const others = [
    ...new Set([...named, ...(isUsual ? await keyFilesIn(dirname(usualSettings)) : [])]),
  ].filter((each) => existsSync(each) && !written.includes(each))
  const state = await stateFilesIn(stateDir)
  const variables =
    hasService && existsSync(variablesFile) ? await readFile(variablesFile, 'utf8') : ''
  const without = variables.replace(/^\s*STARLING_.*\n?/gm, '')
  const remove = (what: string, act: () => Promise<void>) =>
    steps.take('settings', ['remove', what], () =>
      act().catch((thrown) => {
        throw new CommandError(
          'not-removed',
          `cannot remove ${what} (${codeOf(thrown)}): check its disk`,
        )
      }),
    )
  if (state.length > 0) await remove(`the node's state in ${stateDir}`, () => removeFiles(state))
  if (without !== variables)
    await remove(`the variables in ${variablesFile}`, () => writeFile(variablesFile, without))
  if (written.length > 0) await remove(written.join(' and '), () => removeFiles(written))
  if (others.length > 0)
    steps.print('warning', `kept keys that starling did not write: ${others.join(', ')}`)
}

/** The agent creates `lists` as a directory, so anything else with that name is the operator's. */
async function stateFilesIn(directory: string): Promise<string[]> {
  const entries = existsSync(directory) ? await readdir(directory, { withFileTypes: true }) : []
  return entries
    .filter((entry) => (entry.name === 'lists' ? entry.isDirectory() : isStateFile(entry.name)))
    .map(({ name }) => join(directory, name))
}

/** A change of the key by hand leaves files that no setting names any more. */
async function keyFilesIn(directory: string): Promise<string[]> {
  const entries = await readdir(directory, { withFileTypes: true }).catch(() => [])
  return entries
    .filter((entry) => entry.isFile())
    .map(({ name }) => join(directory, name))
    .filter((file) => {
      const keys = readKeysFile(file, file)
      return !('mend' in keys) && keys.length > 0
    })
}

/** Also removes their directory, if that is starling's and has nothing else. */
async function removeFiles(paths: readonly string[]): Promise<void> {
  for (const path of paths) await (basename(path) === 'lists' ? removeLists(path) : rm(path))
  const directory = dirname(paths[0] ?? '')
  if (directory.endsWith('/starling')) await rmdir(directory).catch(() => undefined)
}

/** The directory stays if the operator has files in it. */
async function removeLists(directory: string): Promise<void> {
  const names = await readdir(directory)
  for (const name of names.filter(isListFile)) await rm(join(directory, name))
  if (names.every(isListFile)) await rmdir(directory)
}
