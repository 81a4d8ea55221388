/** Finds the settings of the agent that is installed on this host, and deletes them on request. */

import { existsSync } from 'node:fs'
import { readdir, readFile, rm, rmdir, writeFile } from 'node:fs/promises'
import { basename, dirname, join, resolve } from 'node:path'
import { isContainerListFile, isStateFile } from '../../adapters/store/state-files.ts'
import { ApiError, withApiClient } from '../../api/client.ts'
import { loadConfig } from '../../config/config.ts'
import type { Config } from '../../config/derived.ts'
import { enforcedSettingsFileOf } from '../../config/enforced-settings.ts'
import type { Environment } from '../../config/environment.ts'
import { readKeyListFile } from '../../config/file.ts'
import { parseSettingsFromFlags } from '../../config/flags.ts'
import { keyChangesFilesOf } from '../../config/key-changes.ts'
import { configFileEnvVarName, flagNameOf } from '../../config/names.ts'
import type { SettingsSchema } from '../../config/schema.ts'
import { formatConfigProblem } from '../../config/source.ts'
import { errorCodeOf } from '../../ports/errors.ts'
import { normalizeEnvironment } from '../../wire/files/text.ts'
import type { InstalledAgent } from '../runtime.ts'
import { defaultSettingsPath, type Service } from '../service.ts'
import { CommandError, fetchStatus, queryTimeoutMs } from '../session.ts'
import { temporaryFilePathOf } from '../settings-file.ts'
import type { StepReporter } from '../step-reporter.ts'

export interface Installation extends InstalledAgent {
  /** The flags and environment variables with which to start the agent. */
  readonly args: readonly string[]
  readonly env: Environment
  /** The settings file. Undefined if there is none. */
  readonly path: string | undefined
  /** Undefined if the agent is started by hand. */
  readonly service: Service | undefined
}

/**
 * Determines the installed agent's settings and status. `commandFlags` lists the command's own flags, which are not
 * settings. Throws a CommandError on failure.
 */
export async function findInstallation(
  schema: SettingsSchema,
  args: readonly string[],
  commandFlags: readonly string[],
  service: Service | undefined,
): Promise<Installation> {
  const load = (words: readonly string[], given: Environment): Config => {
    const loaded = loadConfig({ schema, args: words, env: given, commandFlags })
    if (loaded.ok) return loaded.config
    throw new CommandError('usage', loaded.problems.map(formatConfigProblem).join('. '))
  }
  const settingsOf = (words: readonly string[], variables: Environment, defaultPath = '') => {
    const named =
      parseSettingsFromFlags(schema, words, commandFlags).settingsFilePath ??
      normalizeEnvironment(variables)[configFileEnvVarName]
    const path = [named || defaultPath].find((each) => existsSync(each))
    const env = { ...variables, [configFileEnvVarName]: path ?? '' }
    return { config: load(words, env), args, env, path }
  }
  // Fail if STARLING_CONFIG names a missing file; `load` is called only to throw that error. Falling back to the
  // default settings could take down the wrong agent.
  const own = normalizeEnvironment(process.env)[configFileEnvVarName]
  if (
    own &&
    !existsSync(own) &&
    parseSettingsFromFlags(schema, args, commandFlags).settingsFilePath === undefined
  )
    load([], { [configFileEnvVarName]: own })
  const usual = settingsOf(args, { ...service?.environment, ...process.env }, defaultSettingsPath)
  // A host can run several agents. This command targets the main agent if its socket is the same as the socket in the
  // default settings.
  const mainAgent = settingsOf([], service?.environment ?? {}, defaultSettingsPath)
  const isMainAgent = usual.config.socket === mainAgent.config.socket
  const written = isMainAgent
    ? { ...usual, isMainAgent, service }
    : { ...settingsOf(args, process.env), isMainAgent, service: undefined }
  const { socket } = written.config
  const answers = await withApiClient(socket, (agent) =>
    Promise.all([fetchStatus(agent), agent.call('Settings', {}, queryTimeoutMs)]),
  )
  if (answers instanceof ApiError) {
    if (!answers.isAgentNotRunning) throw new CommandError(answers.code, answers.message)
    const hasMainAgent = mainAgent.path !== undefined || existsSync(mainAgent.config.socket)
    if (!isMainAgent && hasMainAgent) assertNoSharedResources(written.config, mainAgent.config)
    return { ...written, status: undefined }
  }
  const [status, { settings }] = answers
  // Ask the running agent which directories and devices to clean up. An agent that was started by hand may use
  // different ones than the settings file names.
  const locationKeys = schema.keysWhere(({ isResourceLocation }) => isResourceLocation)
  const words = locationKeys.flatMap((key) => {
    const [value] = settings.find((each) => each.key === key)?.values ?? []
    return value === undefined ? [] : `${flagNameOf(key)}=${value}`
  })
  const running = Object.entries(load(words, {})).filter(([key]) => locationKeys.includes(key))
  return { ...written, status, config: { ...written.config, ...Object.fromEntries(running) } }
}

/**
 * Throws if taking down a second agent would damage the host's main agent, because the two share a state directory,
 * bridge or route protocol.
 */
function assertNoSharedResources(additionalAgent: Config, mainAgent: Config): void {
  const shared = (['stateDir', 'bridge', 'protocol'] as const).filter(
    (key) => additionalAgent[key] === mainAgent[key] && additionalAgent[key] !== '',
  )
  if (shared.length === 0) return
  throw new CommandError(
    'usage',
    `nothing was changed, because no agent answers on ${additionalAgent.socket}, and its settings would be those of this host's usual agent: give its own ${shared.map(flagNameOf).join(', ')}, or leave out --socket`,
  )
}

export async function removeSettings(
  { config, path, isMainAgent, service }: Installation,
  steps: StepReporter,
): Promise<void> {
  const { stateDir, clusterKeyFile, clusterKeyAcceptFile, joinTokenFile, keyChanges } = config
  const key = join(dirname(path ?? ''), 'cluster.key')
  // Outside /etc/starling, a `cluster.key` may belong to another program, so delete it only if the settings refer to
  // it.
  const isOwnKey =
    resolve(dirname(key)) === dirname(defaultSettingsPath)
      ? isMainAgent || !existsSync(defaultSettingsPath)
      : clusterKeyFile === resolve(key)
  // If the cluster key was ever rotated, the key file now holds a key that starling generated. In that case delete the
  // file, even if the operator created it.
  const rotated = clusterKeyFile && keyChanges.length > 0 ? [clusterKeyFile] : []
  const ownKeys = new Set([...(path && isOwnKey ? [resolve(key)] : []), ...rotated])
  const written = [
    ...(path ? [path, enforcedSettingsFileOf(path)] : []),
    ...[...ownKeys].flatMap((each) => [each, ...keyChangesFilesOf(each)]),
  ]
    .flatMap((each) => [each, temporaryFilePathOf(each)])
    .filter(existsSync)
  const named = [clusterKeyFile, clusterKeyAcceptFile, joinTokenFile].flatMap((each) => each ?? [])
  const others = [
    ...new Set([
      ...named,
      ...(isMainAgent ? await findKeyFiles(dirname(defaultSettingsPath)) : []),
    ]),
  ].filter((each) => existsSync(each) && !written.includes(each))
  const state = await findStateFiles(stateDir)
  const environmentFile = service?.environmentFile ?? ''
  const variables = existsSync(environmentFile) ? await readFile(environmentFile, 'utf8') : ''
  const remainingVariables = variables.replace(/^\s*STARLING_.*\n?/gm, '')
  const remove = (what: string, act: () => Promise<void>) =>
    steps.perform('settings', ['remove', what], () =>
      act().catch((thrown) => {
        throw new CommandError(
          'not-removed',
          `cannot remove ${what} (${errorCodeOf(thrown)}): check its disk`,
        )
      }),
    )
  if (state.length > 0) await remove(`the node's state in ${stateDir}`, () => removeFiles(state))
  if (remainingVariables !== variables)
    await remove(`the variables in ${environmentFile}`, () =>
      writeFile(environmentFile, remainingVariables),
    )
  if (written.length > 0) await remove(written.join(' and '), () => removeFiles(written))
  if (others.length > 0)
    steps.print('warning', `kept keys that starling did not write: ${others.join(', ')}`)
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
