/** Finds the settings file that `starling set` and `starling key` edit, and refuses edits that would have no effect. */

import { existsSync } from 'node:fs'
import { createServer } from 'node:net'
import { basename, dirname, join, resolve } from 'node:path'
import { readStoredPools } from '../adapters/store/store.ts'
import { ApiError, withApiClient } from '../api/client.ts'
import { listenOnSocket, SocketError } from '../api/socket.ts'
import { kubernetesSettingsFileName, loadConfig } from '../config/config.ts'
import { type Environment, parseSettingsFromEnvironment } from '../config/environment.ts'
import { configFileEnvVarName, environmentVariableOf, flagNameOf } from '../config/names.ts'
import { type SettingsSchema, settingsSchemaOf } from '../config/schema.ts'
import { formatConfigProblem, type LoadedConfig } from '../config/source.ts'
import { normalizeEnvironment } from '../wire/files/text.ts'
import type { SettingInfo } from '../wire/proto/starling.ts'
import { findService } from './find-service.ts'
import { defaultSettingsPath, type Service } from './service.ts'
import { CommandError, type CommonOptions, queryTimeoutMs } from './session.ts'

export interface SettingsFile {
  readonly schema: SettingsSchema
  readonly path: string
  /** The running agent's settings. Undefined if no agent runs. */
  readonly runningAgentSettings: readonly SettingInfo[] | undefined
  /** The service that reads its settings from this file, if there is one. */
  readonly service: Service | undefined
  /**
   * Loads the settings as the agent would at start-up, optionally with `text` as the file's contents. Throws a
   * CommandError on failure.
   */
  load(text?: string): LoadedConfig
  /** Throws a CommandError if a flag or a variable overrides one of these settings. */
  assertNotOverridden(keys: readonly string[]): void
}

/**
 * Locates the agent's settings file, or throws a CommandError with advice. `settingKey` is the setting that the advice
 * mentions, and `extraAdvice` is appended to the advice.
 */
export async function findSettingsFile(
  { socket, features }: CommonOptions,
  settingKey: string,
  extraAdvice = '',
): Promise<SettingsFile> {
  const schema = settingsSchemaOf(features)
  const refusal = (cause: string, fix: string) =>
    settingNotEditableError(cause, extraAdvice ? `${fix}; ${extraAdvice}` : fix)
  const [runningAgentSettings, service] = await Promise.all([
    fetchRunningSettings(socket),
    findService(features),
  ])
  const namedByService = service?.environment[configFileEnvVarName]
  const servicePath = namedByService && resolve(namedByService)
  const pathFromEnvironment = normalizeEnvironment(process.env)[configFileEnvVarName]
  const path = runningAgentSettings
    ? settingsFilePathOf(runningAgentSettings)
    : pathFromEnvironment
      ? resolve(pathFromEnvironment)
      : servicePath || defaultSettingsPath
  const reader = path !== undefined && path === servicePath ? service : undefined
  const env: Environment = reader?.environment ?? (runningAgentSettings ? {} : process.env)
  const overrides = (runningAgentSettings ?? []).filter(
    ({ from }) => from === 'flag' || from === 'environment',
  )
  const variables = parseSettingsFromEnvironment(schema, normalizeEnvironment(env)).rawSettings

  const assertNotOverridden = (keys: readonly string[]): void => {
    for (const key of keys) {
      if (variables.has(key))
        throw refusal(
          `${environmentVariableOf(key)} overrides the settings file`,
          reader && !reader.environmentFile
            ? 'this installation depends on that value'
            : `change that variable${reader ? ` in ${reader.environmentFile}` : ''}, and restart the agent`,
        )
      const { where } = overrides.find((each) => each.key === key) ?? {}
      if (where)
        throw refusal(
          `the agent has ${key} from ${where}`,
          `change ${where} where the agent is started, such as in its container's definition, and restart it`,
        )
    }
  }

  if (
    runningAgentSettings?.some(
      ({ key, values }) => key === 'kubernetes' && values.join() === 'true',
    )
  )
    throw refusal(
      'this agent runs on Kubernetes',
      `set ${environmentVariableOf(settingKey)} for the DaemonSet, as docs/guides/kubernetes.md shows`,
    )
  if (path === undefined || !existsSync(path)) {
    assertNotOverridden([settingKey])
    if (!runningAgentSettings && !service?.environmentFile)
      throw refusal(`there is no ${path}`, 'run starling up first')
    const place = service?.environmentFile
      ? `in ${service.environmentFile}`
      : `or ${flagNameOf(settingKey)} where it is started`
    throw refusal(
      'the agent reads no settings file',
      `set ${environmentVariableOf(settingKey)} ${place}`,
    )
  }
  // Some of the running agent's settings override the file. Convert them to flags, so that `load` applies the same
  // overrides. Skip secrets, because the agent reports only masked values for them.
  const args = overrides
    .filter(({ key }) => schema.keys.includes(key) && !schema.fieldOf(key).secret)
    .map(({ key, values }) => `${flagNameOf(key)}=${values.join()}`)
  const load = (fileText?: string): LoadedConfig => {
    const input = {
      schema,
      args,
      env: { ...env, [configFileEnvVarName]: path },
      storedPools: readStoredPools,
    }
    const result = loadConfig(fileText === undefined ? input : { ...input, fileText })
    if (result.ok) return result
    throw new CommandError('usage', result.problems.map(formatConfigProblem).join('. '))
  }
  return { schema, path, runningAgentSettings, service: reader, load, assertNotOverridden }
}

export const settingNotEditableError = (cause: string, fix: string): CommandError =>
  new CommandError('not-in-file', `nothing was changed, because ${cause}: ${fix}`)

async function fetchRunningSettings(socket: string): Promise<readonly SettingInfo[] | undefined> {
  const answer = await withApiClient(socket, (agent) => agent.call('Settings', {}, queryTimeoutMs))
  if (!(answer instanceof ApiError)) return answer.settings
  if (answer.isAgentNotRunning) return undefined
  throw new CommandError(answer.code, answer.message)
}

const settingsFilePathOf = (settings: readonly SettingInfo[]): string | undefined =>
  settings
    .flatMap(({ from, where }) => (from === 'file' ? where.replace(/:[0-9]+$/, '') : []))
    .find((path) => basename(path) !== kubernetesSettingsFileName)

/** Locks this host's settings and its journal. The lock is a listening socket, so it is released if the process dies. */
export async function lockSettings(socket: string): Promise<Disposable> {
  const lock = createServer((connection) => connection.destroy())
  await listenOnSocket(lock, join(dirname(socket), 'edit'), '--socket', 0o600).catch((thrown) => {
    throw thrown instanceof SocketError && thrown.code === 'already-running'
      ? new CommandError('busy', "another command is changing this host's settings: wait for it")
      : new CommandError('unwritable', `cannot lock ${dirname(socket)}: run it as root`)
  })
  return { [Symbol.dispose]: () => lock.close() }
}
