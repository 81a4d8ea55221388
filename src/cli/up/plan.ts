/** Decides which settings `starling up` writes. Existing settings are never overwritten. */

import { randomBytes } from 'node:crypto'
import { statSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { readStoredPools } from '../../adapters/store/store.ts'
import {
  type ConfigResult,
  isExplicitlySet,
  loadConfig,
  stringifySetting,
} from '../../config/config.ts'
import { hasUndersizedSubnets, pairPoolsWithSubnetLengths } from '../../config/derived.ts'
import { toDisplayValue } from '../../config/effective.ts'
import { type Environment, readEnvironment } from '../../config/environment.ts'
import { formatSettingsFile } from '../../config/file.ts'
import { readFlags } from '../../config/flags.ts'
import { invitationFieldForKeyChanges, settingKeysThatMustMatch } from '../../config/invitation.ts'
import { keyChangesFileOf, parseKeyChanges } from '../../config/key-changes.ts'
import { configFileVariable, environmentVariableOf, flagNameOf } from '../../config/names.ts'
import type { SettingsSchema } from '../../config/schema.ts'
import {
  type ConfigProblem,
  formatConfigProblem,
  type LoadedConfig,
  type RawSettingValues,
  type SettingsSource,
} from '../../config/source.ts'
import type { Prefix } from '../../core/ip/prefix.ts'
import { doesPoolOverlapUsedPrefix, findUnusedPool } from '../../core/ip/unused-pool.ts'
import { quoteShellWord } from '../../core/text/shell-word.ts'
import { errorCodeOf } from '../../ports/errors.ts'
import { normalizeEnvironment } from '../../wire/files/text.ts'
import { CommandError } from '../session.ts'
import { defaultSettingsPath, serviceEnvironmentFile } from './service.ts'

export interface UpCommandRequest {
  readonly schema: SettingsSchema
  /** The command's arguments and environment. `others` lists the command's own flags, which are not settings. */
  readonly args: readonly string[]
  readonly others: readonly string[]
  readonly env: Environment
  readonly invitation: RawSettingValues | undefined
  /** The environment variables already configured for the systemd service. */
  readonly serviceEnv: Environment
  /** Networks that a new pool must avoid. */
  readonly used: readonly Prefix[]
}

export interface UpCommandPlan extends LoadedConfig {
  /**
   * The path of the settings file. Undefined if the systemd service is configured only through environment variables.
   */
  readonly path: string | undefined
  /**
   * The files to create, as a map from path to contents, in the order in which to write them. Empty if the host keeps
   * its existing settings.
   */
  readonly files: ReadonlyMap<string, string>
}

/**
 * Combines the flags, the invitation and the host's existing settings. Throws a CommandError if they are invalid or
 * conflict.
 */
export function planSettings(request: UpCommandRequest): UpCommandPlan {
  const { schema, serviceEnv } = request
  const invitation = request.invitation && new Map(request.invitation)
  invitation?.delete(invitationFieldForKeyChanges)
  const essential = settingKeysThatMustMatch(schema)
  const env = normalizeEnvironment(request.env)
  const flags = readFlags(schema, withBareValues(request), request.others)
  const given = valuesIn([readEnvironment(schema, env), flags])
  const served = serviceEnv[configFileVariable]
  const path = resolve(flags.file ?? (env[configFileVariable] || served || defaultSettingsPath))
  if (served && resolve(served) !== path)
    throw new CommandError(
      'settings-differ',
      `the service reads ${served}, not ${path}: leave out --config`,
    )
  const requestedValues = new Map([...(invitation ?? []), ...given])
  const firm = new Map(
    [...requestedValues].filter(
      ([key]) => given.has(key) || schema.fieldOf(key).bare || essential.includes(key),
    ),
  )
  if (invitation) refuseChanges(load(schema, invitation, {}), firm, essential, invitationPlace)

  const variables = readEnvironment(schema, serviceEnv).readings
  const isMember = (['seed', 'clusterKey', 'clusterKeyFile'] as const).some((key) =>
    variables.has(key),
  )
  const hasFile = exists(path) && (Boolean(served) || !isMember)
  if (hasFile || isMember) {
    const kept = load(
      schema,
      new Map(),
      hasFile ? { ...serviceEnv, [configFileVariable]: path } : serviceEnv,
    )
    refuseChanges(kept, firm, [...firm.keys()], hasFile ? path : serviceEnvironmentFile)
    return { ...kept, path: hasFile ? path : undefined, files: new Map() }
  }
  const bare = { ...serviceEnv, [configFileVariable]: '' }
  refuseChanges(load(schema, new Map(), bare), firm, [...variables.keys()], serviceEnvironmentFile)
  const values = new Map([...requestedValues].filter(([key]) => !variables.has(key)))
  for (const key of schema.keys) {
    const { suggested } = schema.fieldOf(key)
    if (suggested === undefined || values.has(key) || variables.has(key)) continue
    if (!tryLoad(schema, values.set(key, [suggested]), bare).ok) values.delete(key)
  }
  return newSettings(values, path, { ...request, serviceEnv: bare })
}

/** Fills in the implied value of flags given without one: for example, `--encrypt` becomes `--encrypt=required`. */
const withBareValues = ({ schema, args }: UpCommandRequest): string[] =>
  args.map((word, at) => {
    const key = schema.keysWhere(({ bare }) => bare).find((each) => flagNameOf(each) === word)
    return key && (args[at + 1] ?? '-').startsWith('-')
      ? `${word}=${schema.fieldOf(key).bare}`
      : word
  })

function newSettings(
  values: Map<string, readonly string[]>,
  path: string,
  { schema, serviceEnv, used, invitation }: UpCommandRequest,
): UpCommandPlan {
  const requestedConfig = load(schema, values, serviceEnv)
  const { seeds, stateDir, clusterKey } = requestedConfig.config
  if (
    (values.has('joinToken') || values.has('joinTokenFile')) &&
    requestedConfig.config.operatorKeys.length === 0
  )
    throw new CommandError(
      'usage',
      'a join token is for signed admission: add --join with an invitation of such a cluster',
    )
  if (requestedConfig.config.kubernetes)
    throw new CommandError(
      'usage',
      'on Kubernetes, apply the manifest instead: docs/guides/kubernetes.md',
    )
  const hasPool = isExplicitlySet(requestedConfig, 'pool')
  const hasRun = exists(join(stateDir, 'own'))
  if (hasRun && !hasPool && seeds.length === 0) {
    const fix = `give its flags to starling up, with --pool, or remove ${stateDir} for a new cluster`
    throw new CommandError(
      'settings-differ',
      `an agent with unknown settings has run on this host: ${fix}`,
    )
  }
  const keyPath = join(dirname(path), 'cluster.key')
  // If an interrupted `starling up` left a key file behind, load it so that its key is reused.
  const left = exists(keyPath)
    ? load(schema, new Map([['clusterKeyFile', [keyPath]]]), {})
    : undefined
  if (left) refuseChanges(left, values, ['clusterKey'], keyPath)
  if (!hasRun && seeds.length === 0) {
    if (!clusterKey)
      values.set('clusterKey', [left?.config.clusterKey ?? randomBytes(32).toString('hex')])
    const pool = findUnusedPool(used)
    if (!hasPool && !pool)
      throw new CommandError(
        'usage',
        "this host's routes leave no usual pool free: choose one with --pool",
      )
    if (!hasPool && pool) values.set('pool', [pool.text])
  }
  // Save the default subnet length in the settings file, so that widening the pool later does not change the length.
  // Skip this if the subnets are very small, because the pool then probably contains a typo.
  const isSmall = requestedConfig.config.pools.some(hasUndersizedSubnets)
  if (values.has('pool') && !isExplicitlySet(requestedConfig, 'prefixLength') && !isSmall)
    values.set(
      'prefixLength',
      effectiveSettingValues(load(schema, values, serviceEnv), 'prefixLength'),
    )
  const loaded = load(schema, values, serviceEnv)
  const files = new Map<string, string>()
  if (values.delete('clusterKey')) {
    values.set('clusterKeyFile', [keyPath])
    const changes = invitation?.get(invitationFieldForKeyChanges) ?? []
    if (!parseKeyChanges(changes))
      throw new CommandError(
        'usage',
        'the invitation is from a later version: upgrade starling on this host',
      )
    if (changes.length > 0 && !exists(keyChangesFileOf(keyPath)))
      files.set(keyChangesFileOf(keyPath), `${changes.join('\n')}\n`)
    if (!left) files.set(keyPath, `${loaded.config.clusterKey}\n`)
  }
  files.set(
    path,
    `# Written by starling up. Change it with starling set. See docs/reference/configuration.md.\n${formatSettingsFile(schema, values)}`,
  )
  const clashes = used.filter((each) =>
    loaded.config.pools.some(({ prefix }) => doesPoolOverlapUsedPrefix(prefix, each)),
  )
  const warnings = clashes
    .slice(0, 1)
    .map(({ text }) => `this host uses ${text}, which overlaps the pool`)
  return { ...loaded, warnings: [...loaded.warnings, ...warnings], path, files }
}

/**
 * Like `existsSync`, but throws on errors such as EACCES, so that an inaccessible file is not mistaken for a missing
 * file.
 */
function exists(path: string): boolean {
  try {
    return statSync(path, { throwIfNoEntry: false }) !== undefined
  } catch (thrown) {
    throw new CommandError(
      'unreadable',
      `cannot read ${path} (${errorCodeOf(thrown)}): run it as root`,
    )
  }
}

/** Returns a setting's effective value, with secrets unmasked. */
export function effectiveSettingValues(
  { config, settings }: LoadedConfig,
  key: string,
): readonly string[] {
  if (key === 'clusterKey' || key === 'joinToken') return [config[key] ?? []].flat()
  if (key === 'clusterKeyAccept') return config.clusterKeysAccepted
  return settings
    .filter((each) => each.key === key)
    .flatMap((each) => stringifySetting(each).values)
}

function refuseChanges(
  has: LoadedConfig,
  requestedValues: RawSettingValues,
  keys: readonly string[],
  place: string,
): void {
  const differing = keys.filter((key) => {
    const requestedValue = requestedValues.get(key)
    return (
      requestedValue &&
      effectOf(has, key, requestedValue).join() !== effectiveSettingValues(has, key).join()
    )
  })
  if (differing.length === 0) return
  const fix = fixOf(
    has,
    new Map(differing.map((key) => [key, requestedValues.get(key) ?? []])),
    place,
  )
  throw new CommandError(
    'settings-differ',
    `${place} differs in ${differing.join(' and ')}, so nothing was changed: ${fix}`,
  )
}

function fixOf(
  { schema, settings }: LoadedConfig,
  requestedValues: RawSettingValues,
  place: string,
): string {
  if (requestedValues.has('clusterKey'))
    return 'if this host has missed a change of the key, run the line from starling key show here; if the invitation is old, get a new one; otherwise see "Move a host to another cluster" in docs/guides/operations.md'
  const isVariable = settings.some(
    ({ key, from }) => requestedValues.has(key) && from === 'environment',
  )
  if (place === invitationPlace) return 'leave the setting out'
  if (place === serviceEnvironmentFile || isVariable)
    return `leave the setting out, or write it in ${serviceEnvironmentFile} and restart the agent`
  const assignments = [...requestedValues].map(([key, values]) =>
    schema.fieldOf(key).secret ? `${key}=VALUE` : quoteShellWord(`${key}=${values.join()}`),
  )
  return `leave the setting out, or run starling set ${assignments.join(' ')}`
}

const invitationPlace = 'the invitation'

/** Normalizes the `written` values of a setting, so that they can be compared with the result of `effectiveSettingValues`. */
function effectOf(
  { schema, config }: LoadedConfig,
  key: string,
  written: readonly string[],
): string[] {
  const result = schema.fieldOf(key).parse(written)
  const texts = [('value' in result ? toDisplayValue(result.value) : null) ?? []].flat().map(String)
  if (key !== 'prefixLength') return texts
  // `prefixLength` has one value per pool. Fill in the default for the pools that were given none.
  const rest = config.pools.slice(texts.length).map(({ prefix }) => prefix)
  return [
    ...texts,
    ...pairPoolsWithSubnetLengths(rest, []).map(({ subnetLength }) => `${subnetLength}`),
  ]
}

/**
 * Returns a shell command that changes a setting and restarts the service. The command edits either the settings file
 * or the service's environment file, whichever applies on this host.
 */
export function commandToChangeSetting(
  { settings, path }: UpCommandPlan,
  key: string,
  value: string,
): string {
  const isVariable = settings.some((each) => each.key === key && each.from === 'environment')
  if (path !== undefined && !isVariable) return `starling set ${key}=${value}`
  const start = `${environmentVariableOf(key)}=`
  return `sed -i -e '$a ${start}${value}' -e '/^${start}/d' ${serviceEnvironmentFile} && systemctl restart starling`
}

/**
 * Merges the setting values from several sources. Later sources override earlier ones. Throws if any source has
 * errors.
 */
function valuesIn(sources: readonly SettingsSource[]): RawSettingValues {
  const problems = sources.flatMap((source) => source.problems)
  if (problems.length > 0) throw errorOf(problems)
  const readings = sources.flatMap((source) => [...source.readings])
  return new Map(readings.map(([key, { values }]) => [key, values.map(({ text }) => text)]))
}

const tryLoad = (
  schema: SettingsSchema,
  values: RawSettingValues,
  env: Environment,
): ConfigResult =>
  loadConfig({
    schema,
    args: [...values].map(([key, all]) => `${flagNameOf(key)}=${all.join()}`),
    env,
    storedPools: readStoredPools,
  })

function load(schema: SettingsSchema, values: RawSettingValues, env: Environment): LoadedConfig {
  const result = tryLoad(schema, values, env)
  if (!result.ok) throw errorOf(result.problems)
  return result
}

const errorOf = (problems: readonly ConfigProblem[]): CommandError =>
  new CommandError('usage', problems.map(formatConfigProblem).join('. '))
