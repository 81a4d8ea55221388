/** Finds the settings of the agent that is installed on this host. */

import { existsSync } from 'node:fs'
import { ApiError, withApiClient } from '../../api/client.ts'
import { loadConfig } from '../../config/config.ts'
import type { Config } from '../../config/derived.ts'
import type { Environment } from '../../config/environment.ts'
import { parseSettingsFromFlags } from '../../config/flags.ts'
import { configFileEnvVarName, flagNameOf } from '../../config/names.ts'
import type { SettingsSchema } from '../../config/schema.ts'
import { formatConfigProblem, type LoadedConfig } from '../../config/source.ts'
import { normalizeEnvironment } from '../../wire/files/text.ts'
import type { InstalledAgent } from '../runtime.ts'
import { defaultSettingsPath, type Service } from '../service.ts'
import { CommandError, fetchStatus, queryTimeoutMs } from '../session.ts'

export interface Installation extends InstalledAgent, Pick<LoadedConfig, 'settings'> {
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
 * settings. Throws a CommandError on failure. With `onInvalid`, it takes the defaults in place of invalid settings.
 */
export async function findInstallation(
  schema: SettingsSchema,
  args: readonly string[],
  commandFlags: readonly string[],
  service: Service | undefined,
  onInvalid?: (problem: string) => void,
): Promise<Installation> {
  const load = (words: readonly string[], given: Environment): LoadedConfig => {
    const loaded = loadConfig({
      schema,
      args: words,
      env: given,
      commandFlags,
      allowsMissingKey: true,
    })
    if (loaded.ok) return loaded
    const problem = loaded.problems.map(formatConfigProblem).join('. ')
    if (!onInvalid) throw new CommandError('usage', problem)
    onInvalid(problem)
    return load([], {})
  }
  const settingsOf = (words: readonly string[], variables: Environment, defaultPath = '') => {
    const named =
      parseSettingsFromFlags(schema, words, commandFlags).settingsFilePath ??
      normalizeEnvironment(variables)[configFileEnvVarName]
    const path = [named || defaultPath].find((each) => existsSync(each))
    const env = { ...variables, [configFileEnvVarName]: path ?? '' }
    const { config, settings } = load(words, env)
    return { config, settings, args, env, path }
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
  const running = Object.entries(load(words, {}).config).filter(([key]) =>
    locationKeys.includes(key),
  )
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
