/** Combines flags, environment, file and defaults into one frozen configuration, or returns all errors at once. */

import { existsSync } from 'node:fs'
import { hostname } from 'node:os'
import { join } from 'node:path'
import type { Pool } from '../core/ip/pool.ts'
import { normalizeEnvironment } from '../wire/files/text.ts'
import { deriveConfig, pairPoolsWithSubnetLengths } from './derived.ts'
import { effectiveSettings, stringifySetting } from './effective.ts'
import { type Environment, parseSettingsFromEnvironment } from './environment.ts'
import { defaultValuesOf, type HostInfoForDefaults } from './field.ts'
import type { BaseSettings } from './fields.ts'
import {
  parseSettingsFromYaml,
  readKeyListFile,
  readSettingsFile,
  worldReadableWarnings,
} from './file.ts'
import { parseSettingsFromFlags } from './flags.ts'
import { readKeyHistory } from './key-changes.ts'
import { configFileEnvVarName, configFileFlag } from './names.ts'
import type { SettingsSchema } from './schema.ts'
import {
  type ConfigProblem,
  formatConfigProblems,
  type LoadedConfig,
  type RawSetting,
  type SettingsSource,
} from './source.ts'
import { type ParsedSettings, validateSettings } from './validate-settings.ts'

export { formatConfigProblems, stringifySetting }

export const isExplicitlySet = ({ settings }: LoadedConfig, key: string): boolean =>
  settings.some((each) => each.key === key && each.from !== 'default')

export type ConfigResult =
  | ({ readonly ok: true } & LoadedConfig)
  | { readonly ok: false; readonly problems: readonly ConfigProblem[] }

/**
 * Loads and validates the configuration. `commandFlags` lists the caller's own boolean flags, which are ignored here.
 */
export function loadConfig(input: {
  readonly schema: SettingsSchema
  readonly args: readonly string[]
  readonly env: Environment
  readonly commandFlags?: readonly string[]
  readonly host?: HostInfoForDefaults
  /** If set, this string is used as the contents of the settings file. */
  readonly fileText?: string
  /** For a command that needs no key, and may run after the key has been deleted. */
  readonly allowsMissingKey?: boolean
  /** Reads the address pools that the agent used in its last run on this host. */
  readonly storedPools?: (stateDir: string) => readonly Pool[]
}): ConfigResult {
  const { schema, args, commandFlags = [] } = input
  const env = normalizeEnvironment(input.env)
  const flags = parseSettingsFromFlags(schema, args, commandFlags)
  const path = flags.settingsFilePath ?? env[configFileEnvVarName]
  const namedBy = flags.settingsFilePath === undefined ? configFileEnvVarName : configFileFlag
  const sources: SettingsSource[] = [flags, parseSettingsFromEnvironment(schema, env)]
  if (path && input.fileText !== undefined)
    sources.push(parseSettingsFromYaml(schema, input.fileText, path))
  else if (path) sources.push(readSettingsFile(schema, path, namedBy))
  const machine = input.host ?? { hostname: hostname() }
  const [kubernetes] = resolveRawSetting(schema, 'kubernetes', sources, machine).values
  const host = { ...machine, isKubernetes: kubernetes?.text.toLowerCase() === 'true' }
  const installation = readKubernetesSettings(schema, sources, host)
  if (installation) sources.push(installation.source)
  const problems = sources.flatMap((source) => source.problems)

  const readings = new Map(
    schema.keys.map((key) => [key, resolveRawSetting(schema, key, sources, host)]),
  )
  const locationOf = (key: string): string => readings.get(key)?.where || `default of ${key}`
  const parsed = new Map<string, unknown>()
  for (const [key, reading] of readings) {
    const result = parseSetting(schema, key, reading)
    if (result.ok) parsed.set(key, result.value)
    else problems.push(...result.problems)
  }
  const settings = Object.fromEntries(parsed) as ParsedSettings
  problems.push(...validateSettings(schema, settings, locationOf))
  const history =
    settings.clusterKeyFile && !(input.allowsMissingKey && !existsSync(settings.clusterKeyFile))
      ? readKeyHistory(settings.clusterKeyFile, locationOf('clusterKeyFile'))
      : { key: settings.clusterKey, changes: [] }
  const accepted = settings.clusterKeyAcceptFile
    ? readKeyListFile(settings.clusterKeyAcceptFile, locationOf('clusterKeyAcceptFile'))
    : (settings.clusterKeyAccept ?? [])
  if (isProblem(history)) problems.push(history)
  if (isProblem(accepted)) problems.push(accepted)
  if (problems.length > 0 || isProblem(history) || isProblem(accepted)) {
    return { ok: false, problems }
  }

  // The cast is safe: any setting that failed to parse caused the early return above.
  const complete = settings as BaseSettings
  const isDefault = (key: string) => readings.get(key)?.from === 'default'
  const lacksLength = complete.prefixLength.length < complete.pool.length
  const stored = (lacksLength && input.storedPools?.(complete.stateDir)) || []
  const previousPools = [...stored, ...(installation?.pools ?? [])]
  const config = deepFreeze({
    ...complete,
    ...deriveConfig(complete, { ...history, accepted }, isDefault, previousPools),
    // `staged` lists the settings that take effect only once all hosts are ready. Keep a setting in the list only if
    // its value comes from the same source as the list: the settings file, the flags or the environment.
    staged: complete.staged.filter(
      (key) =>
        parsed.get(key) === schema.fieldOf(key).stagedValue &&
        readings.get(key)?.from === readings.get('staged')?.from,
    ),
  })
  const hasSecret = schema
    .keysWhere(({ secret }) => secret)
    .some((key) => readings.get(key)?.where.startsWith(`${path}:`))
  const keyFiles = schema
    .keysWhere(({ isSecretFilePath }) => isSecretFilePath)
    .map((key) => parsed.get(key))
  // The defaults of `prefixLength` and `acceptPrefixes` depend on the address pools. Store the computed values, so
  // that the returned `settings` show what the agent really uses.
  const lengths = config.pools.map(({ subnetLength }) => subnetLength)
  parsed.set('prefixLength', lengths).set('acceptPrefixes', config.accept)
  return {
    ok: true,
    schema,
    config,
    ...(path && { settingsFile: path }),
    settings: effectiveSettings(schema, parsed, readings),
    warnings: [...keyFiles, hasSecret && path].flatMap((file) =>
      file ? worldReadableWarnings(String(file)) : [],
    ),
  }
}

/** The file in the state directory that caches the cluster-wide settings of a Kubernetes installation. */
export const kubernetesSettingsFileName = 'kubernetes.yaml'

/**
 * Reads the cluster-wide settings of a Kubernetes installation, which have the lowest precedence. Skips the cluster
 * key if this host has a key file, and the prefix length if this host has a different address pool.
 */
function readKubernetesSettings(
  schema: SettingsSchema,
  sources: readonly SettingsSource[],
  host: HostInfoForDefaults,
): { source: SettingsSource; pools: Pool[] } | undefined {
  const textOf = (key: string, among = sources): string =>
    resolveRawSetting(schema, key, among, host)
      .values.map(({ text }) => text)
      .join()
  const path = join(textOf('stateDir'), kubernetesSettingsFileName)
  if (!host.isKubernetes || !existsSync(path)) return undefined
  const source = readSettingsFile(schema, path, 'kubernetes')
  const rawSettings = new Map(source.rawSettings)
  if (textOf('clusterKeyFile') !== '') rawSettings.delete('clusterKey')
  if (textOf('pool', [...sources, source]) !== textOf('pool', [source]))
    rawSettings.delete('prefixLength')
  const listOf = <K extends 'pool' | 'prefixLength'>(key: K) => {
    const result = parseSetting(schema, key, resolveRawSetting(schema, key, [source], host))
    return (result.ok ? result.value : []) as BaseSettings[K]
  }
  return {
    source: { ...source, rawSettings },
    pools: pairPoolsWithSubnetLengths(listOf('pool'), listOf('prefixLength')),
  }
}

const isProblem = (value: object): value is ConfigProblem => 'mend' in value

function resolveRawSetting(
  { fieldOf }: SettingsSchema,
  key: string,
  sources: readonly SettingsSource[],
  host: HostInfoForDefaults,
): RawSetting {
  for (const source of sources) {
    const reading = source.rawSettings.get(key)
    if (reading) return reading
  }
  const values = defaultValuesOf(fieldOf(key), host).map((text) => ({
    text,
    where: `default of ${key}`,
  }))
  return { from: 'default', where: '', values }
}

function parseSetting(
  { fieldOf }: SettingsSchema,
  key: string,
  reading: RawSetting,
): { ok: true; value: unknown } | { ok: false; problems: readonly ConfigProblem[] } {
  const { parse, secret } = fieldOf(key)
  const result = parse(reading.values.map(({ text }) => text))
  if ('value' in result) return { ok: true, value: result.value }
  const problems = result.map(({ at = -1, message, fix }) => {
    const written = reading.values[at]
    const quoted = written === undefined || secret ? '' : ` ${JSON.stringify(written.text)}`
    const where = written?.where || reading.where || `default of ${key}`
    return { where, message: `${key}${quoted} ${message}`, mend: fix }
  })
  return { ok: false, problems }
}

function deepFreeze<T>(value: T): T {
  if (typeof value === 'object' && value !== null) {
    for (const inner of Object.values(value)) deepFreeze(inner)
    Object.freeze(value)
  }
  return value
}

/** Returns the warnings of the settings that are switched on, among `keys`. */
export const warningsOfSwitches = (
  { schema, settings }: LoadedConfig,
  keys: readonly string[] = schema.keys,
): string[] =>
  settings
    .map(stringifySetting)
    .filter(({ key, values }) => keys.includes(key) && values.join() === 'true')
    .flatMap(({ key }) => schema.fieldOf(key).warningIfOn ?? [])
