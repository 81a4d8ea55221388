/** Decides which settings `starling up` writes. Of the existing settings, it replaces only an outdated key. */

import { randomBytes } from 'node:crypto'
import { statSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { readStoredLockOuts, readStoredPools } from '../../adapters/store/store.ts'
import { type ConfigResult, isExplicitlySet, loadConfig } from '../../config/config.ts'
import { hasUndersizedSubnets } from '../../config/derived.ts'
import { type Environment, parseSettingsFromEnvironment } from '../../config/environment.ts'
import { formatSettingsFile } from '../../config/file.ts'
import { parseSettingsFromFlags } from '../../config/flags.ts'
import {
  keyChangesFieldName,
  keyLineFieldName,
  keyOfferIn,
  settingsThatHostsMustShare,
} from '../../config/invitation.ts'
import { keyChangesFileOf, parseKeyChanges } from '../../config/key-changes.ts'
import { configFileEnvVarName, environmentVariableOf, flagNameOf } from '../../config/names.ts'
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
import { errorCodeOf } from '../../ports/errors.ts'
import { normalizeEnvironment } from '../../wire/files/text.ts'
import {
  applyInvitation,
  classifyKey,
  isTaken,
  type KeyHistory,
  lineOf,
} from '../../wire/key-history.ts'
import { assertAdmission } from '../assert-admission.ts'
import { explainRefusal } from '../key/refusal.ts'
import { defaultSettingsPath, type ServicePlan } from '../service.ts'
import { CommandError } from '../session.ts'
import { serviceEnvironmentFile } from '../systemd.ts'
import {
  assertSettingsMatch,
  invitationSourceName,
  unmaskedSettingValues,
} from './settings-conflicts.ts'

export interface UpCommandRequest {
  readonly schema: SettingsSchema
  /** The command's arguments and environment. `commandFlags` lists the command's own flags, which are not settings. */
  readonly args: readonly string[]
  readonly commandFlags: readonly string[]
  readonly env: Environment
  readonly invitation: RawSettingValues | undefined
  /** The environment variables already configured for the systemd service. */
  readonly serviceEnv: Environment
  /** Networks that a new pool must avoid. */
  readonly usedPrefixes: readonly Prefix[]
}

export interface UpCommandPlan extends ServicePlan {
  /**
   * The files to create, as a map from path to contents, in the order in which to write them. Empty if the host keeps
   * its existing settings.
   */
  readonly filesToCreate: ReadonlyMap<string, string>
  /** True if this command makes the cluster's key. */
  readonly makesKey?: boolean
  /** Set if the host has missed rotations of the key, and takes the invitation's key. `config` has that key already. */
  readonly newerKey?: KeyHistory & { readonly file: string }
}

/**
 * Combines the flags, the invitation and the host's existing settings. Throws a CommandError if they are invalid or
 * conflict.
 */
export function planSettings(request: UpCommandRequest): UpCommandPlan {
  const { schema, serviceEnv } = request
  const invitation = request.invitation && new Map(request.invitation)
  invitation?.delete(keyChangesFieldName)
  invitation?.delete(keyLineFieldName)
  const essential = settingsThatHostsMustShare(schema)
  const env = normalizeEnvironment(request.env)
  const flags = parseSettingsFromFlags(schema, fillImpliedFlagValues(request), request.commandFlags)
  const given = mergeSettingSources([parseSettingsFromEnvironment(schema, env), flags])
  const servicePath = serviceEnv[configFileEnvVarName]
  const path = resolve(
    flags.settingsFilePath ?? (env[configFileEnvVarName] || servicePath || defaultSettingsPath),
  )
  if (servicePath && resolve(servicePath) !== path)
    throw new CommandError(
      'settings-differ',
      `the service reads ${servicePath}, not ${path}: leave out --config`,
    )
  const requestedValues = new Map([...(invitation ?? []), ...given])
  const mandatoryValues = new Map(
    [...requestedValues].filter(
      ([key]) => given.has(key) || schema.fieldOf(key).impliedValue || essential.includes(key),
    ),
  )
  if (invitation)
    assertSettingsMatch(
      loadOrThrow(schema, invitation, {}),
      mandatoryValues,
      essential,
      invitationSourceName,
    )

  const variables = parseSettingsFromEnvironment(schema, serviceEnv).rawSettings
  const isMember = (['seed', 'clusterKey', 'clusterKeyFile'] as const).some((key) =>
    variables.has(key),
  )
  const hasFile = existsOrThrow(path) && (Boolean(servicePath) || !isMember)
  if (hasFile || isMember) {
    const kept = loadOrThrow(
      schema,
      new Map(),
      hasFile ? { ...serviceEnv, [configFileEnvVarName]: path } : serviceEnv,
    )
    const newerKey = request.invitation && findNewerKey(kept, request.invitation)
    const update = newerKey && {
      newerKey,
      config: { ...kept.config, clusterKey: newerKey.key, keyChanges: newerKey.changes },
    }
    const plan = {
      ...kept,
      ...update,
      path: hasFile ? path : undefined,
      filesToCreate: new Map(),
    }
    assertSettingsMatch(
      plan,
      mandatoryValues,
      [...mandatoryValues.keys()],
      hasFile ? path : serviceEnvironmentFile,
    )
    assertAdmission(plan)
    return plan
  }
  const envWithoutFile = { ...serviceEnv, [configFileEnvVarName]: '' }
  assertSettingsMatch(
    loadOrThrow(schema, new Map(), envWithoutFile),
    mandatoryValues,
    [...variables.keys()],
    serviceEnvironmentFile,
  )
  const values = new Map([...requestedValues].filter(([key]) => !variables.has(key)))
  for (const key of schema.keys) {
    const { valueForNewHost } = schema.fieldOf(key)
    if (valueForNewHost === undefined || values.has(key) || variables.has(key)) continue
    if (!tryLoad(schema, values.set(key, [valueForNewHost]), envWithoutFile).ok) values.delete(key)
  }
  return planNewSettings(values, path, { ...request, serviceEnv: envWithoutFile })
}

/** Returns the invitation's key if this host takes it. Throws if its rotation is the rival of this host's rotation. */
function findNewerKey(
  { config }: LoadedConfig,
  invitation: RawSettingValues,
): UpCommandPlan['newerKey'] {
  const { clusterKey: key, keyChanges: changes, clusterKeyFile: file } = config
  const offer = keyOfferIn(invitation)
  if (!key || !file || !offer) return undefined
  const classification = classifyKey(offer, {
    key,
    changes,
    lockedOut: readStoredLockOuts(config.stateDir),
  })
  if (isTaken(classification)) return { ...applyInvitation({ key, changes }, offer), file }
  const line = lineOf(offer)
  if (!line || !['losing-rival', 'conflicting-rival'].includes(classification)) return undefined
  const refusal = explainRefusal(classification, line, [])
  throw new CommandError('settings-differ', `nothing was changed, because ${refusal}`)
}

/** Fills in the implied value of flags given without one: for example, `--encrypt` becomes `--encrypt=required`. */
const fillImpliedFlagValues = ({ schema, args }: UpCommandRequest): string[] =>
  args.map((word, at) => {
    const key = schema
      .keysWhere(({ impliedValue }) => impliedValue)
      .find((each) => flagNameOf(each) === word)
    return key && (args[at + 1] ?? '-').startsWith('-')
      ? `${word}=${schema.fieldOf(key).impliedValue}`
      : word
  })

function planNewSettings(
  values: Map<string, readonly string[]>,
  path: string,
  { schema, serviceEnv, usedPrefixes, invitation }: UpCommandRequest,
): UpCommandPlan {
  const requestedConfig = loadOrThrow(schema, values, serviceEnv)
  const { seeds, stateDir, clusterKey, admitAnyone } = requestedConfig.config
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
  const hasRun = existsOrThrow(join(stateDir, 'own'))
  if (hasRun && !hasPool && seeds.length === 0) {
    const fix = `give its flags to starling up, with --pool, or remove ${stateDir} for a new cluster`
    throw new CommandError(
      'settings-differ',
      `an agent with unknown settings has run on this host: ${fix}`,
    )
  }
  const keyPath = join(dirname(path), 'cluster.key')
  // If an interrupted `starling up` left a key file behind, load it so that its key is reused.
  const leftoverKeyConfig = existsOrThrow(keyPath)
    ? loadOrThrow(schema, new Map([['clusterKeyFile', [keyPath]]]), {})
    : undefined
  if (leftoverKeyConfig) assertSettingsMatch(leftoverKeyConfig, values, ['clusterKey'], keyPath)
  if (!hasRun && seeds.length === 0) {
    if (!clusterKey && !admitAnyone)
      values.set('clusterKey', [
        leftoverKeyConfig?.config.clusterKey ?? randomBytes(32).toString('hex'),
      ])
    const pool = findUnusedPool(usedPrefixes)
    if (!hasPool && !pool)
      throw new CommandError(
        'usage',
        "this host's routes leave no usual pool free: choose one with --pool",
      )
    if (!hasPool && pool) values.set('pool', [pool.text])
  }
  // The default subnet size depends on the pool's size. Save it, so that widening the pool later does not change it.
  // But a tiny subnet size suggests a mistyped pool, and saving it would make the mistake permanent.
  const isSmall = requestedConfig.config.pools.some(hasUndersizedSubnets)
  if (values.has('pool') && !isExplicitlySet(requestedConfig, 'prefixLength') && !isSmall)
    values.set(
      'prefixLength',
      unmaskedSettingValues(loadOrThrow(schema, values, serviceEnv), 'prefixLength'),
    )
  const loaded = loadOrThrow(schema, values, serviceEnv)
  assertAdmission(loaded)
  const filesToCreate = new Map<string, string>()
  if (values.delete('clusterKey')) {
    values.set('clusterKeyFile', [keyPath])
    const changes = invitation?.get(keyChangesFieldName) ?? []
    if (!parseKeyChanges(changes))
      throw new CommandError(
        'usage',
        'the invitation is from a later version: upgrade starling on this host',
      )
    if (changes.length > 0 && !existsOrThrow(keyChangesFileOf(keyPath)))
      filesToCreate.set(keyChangesFileOf(keyPath), `${changes.join('\n')}\n`)
    if (!leftoverKeyConfig) filesToCreate.set(keyPath, `${loaded.config.clusterKey}\n`)
  }
  filesToCreate.set(
    path,
    `# Written by starling up. Change it with starling set. See docs/reference/configuration.md.\n${formatSettingsFile(schema, values)}`,
  )
  const clashes = usedPrefixes.filter((each) =>
    loaded.config.pools.some(({ prefix }) => doesPoolOverlapUsedPrefix(prefix, each)),
  )
  const warnings = clashes
    .slice(0, 1)
    .map(({ text }) => `this host uses ${text}, which overlaps the pool`)
  return {
    ...loaded,
    warnings: [...loaded.warnings, ...warnings],
    path,
    filesToCreate,
    makesKey: !hasRun && seeds.length === 0 && !clusterKey && !admitAnyone && !leftoverKeyConfig,
  }
}

/**
 * Like `existsSync`, but throws on errors such as EACCES, so that an inaccessible file is not mistaken for a missing
 * file.
 */
function existsOrThrow(path: string): boolean {
  try {
    return statSync(path, { throwIfNoEntry: false }) !== undefined
  } catch (thrown) {
    throw new CommandError(
      'unreadable',
      `cannot read ${path} (${errorCodeOf(thrown)}): run it as root`,
    )
  }
}

/**
 * Returns a shell command that changes a setting and restarts the service. The command edits either the settings file
 * or the service's environment file, whichever applies on this host.
 */
export function commandToChangeSetting(
  { settings, path }: UpCommandPlan,
  starling: string,
  [key, value]: readonly [key: string, value: string],
): string {
  const isVariable = settings.some((each) => each.key === key && each.from === 'environment')
  if (path !== undefined && !isVariable) return `${starling} set ${key}=${value}`
  const start = `${environmentVariableOf(key)}=`
  return `sed -i -e '$a ${start}${value}' -e '/^${start}/d' ${serviceEnvironmentFile} && systemctl restart starling`
}

/**
 * Merges the setting values from several sources. Later sources override earlier ones. Throws if any source has
 * errors.
 */
function mergeSettingSources(sources: readonly SettingsSource[]): RawSettingValues {
  const problems = sources.flatMap((source) => source.problems)
  if (problems.length > 0) throw toUsageError(problems)
  const readings = sources.flatMap((source) => [...source.rawSettings])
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

function loadOrThrow(
  schema: SettingsSchema,
  values: RawSettingValues,
  env: Environment,
): LoadedConfig {
  const result = tryLoad(schema, values, env)
  if (!result.ok) throw toUsageError(result.problems)
  return result
}

const toUsageError = (problems: readonly ConfigProblem[]): CommandError =>
  new CommandError('usage', problems.map(formatConfigProblem).join('. '))
