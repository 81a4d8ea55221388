/** Finds the conflicts between the settings that `starling up` is given and those that a host or an invitation has. */

import { stringifySetting } from '../../config/config.ts'
import { pairPoolsWithSubnetLengths } from '../../config/derived.ts'
import { toDisplayValue } from '../../config/effective.ts'
import type { LoadedConfig, RawSettingValues } from '../../config/source.ts'
import { quoteShellWord } from '../../core/text/shell-word.ts'
import { CommandError } from '../session.ts'
import { serviceEnvironmentFile } from '../systemd.ts'

/** Returns a setting's effective value, with secrets unmasked. */
export function unmaskedSettingValues(
  { config, settings }: LoadedConfig,
  key: string,
): readonly string[] {
  if (key === 'clusterKey' || key === 'joinToken') return [config[key] ?? []].flat()
  if (key === 'clusterKeyAccept') return config.clusterKeysAccepted
  return settings
    .filter((each) => each.key === key)
    .flatMap((each) => stringifySetting(each).values)
}

/** Throws a CommandError if a requested value of one of `keys` differs from the existing one. */
export function assertSettingsMatch(
  existing: LoadedConfig,
  requestedValues: RawSettingValues,
  keys: readonly string[],
  sourceName: string,
): void {
  const differing = keys.filter((key) => {
    const requestedValue = requestedValues.get(key)
    return (
      requestedValue &&
      normalizeSettingValues(existing, key, requestedValue).join() !==
        unmaskedSettingValues(existing, key).join()
    )
  })
  if (differing.length === 0) return
  const fix = settingsConflictAdvice(
    existing,
    new Map(differing.map((key) => [key, requestedValues.get(key) ?? []])),
    sourceName,
  )
  throw new CommandError(
    'settings-differ',
    `${sourceName} differs in ${differing.join(' and ')}, so nothing was changed: ${fix}`,
  )
}

function settingsConflictAdvice(
  { schema, settings }: LoadedConfig,
  requestedValues: RawSettingValues,
  sourceName: string,
): string {
  if (requestedValues.has('clusterKey'))
    return 'if the invitation is old, get a new one; if this host has missed a change of the key, run here the line that starling key show prints on another host; otherwise see "Move a host to another cluster" in docs/guides/hosts.md'
  const isVariable = settings.some(
    ({ key, from }) => requestedValues.has(key) && from === 'environment',
  )
  if (sourceName === invitationSourceName) return 'leave the setting out'
  if (sourceName === serviceEnvironmentFile || isVariable)
    return `leave the setting out, or write it in ${serviceEnvironmentFile} and restart the agent`
  const assignments = [...requestedValues].map(([key, values]) =>
    schema.fieldOf(key).secret ? `${key}=VALUE` : quoteShellWord(`${key}=${values.join()}`),
  )
  return `leave the setting out, or run starling set ${assignments.join(' ')}`
}

export const invitationSourceName = 'the invitation'

/** Normalizes a setting's values, so that they can be compared with the result of `unmaskedSettingValues`. */
function normalizeSettingValues(
  { schema, config }: LoadedConfig,
  key: string,
  rawValues: readonly string[],
): string[] {
  const result = schema.fieldOf(key).parse(rawValues)
  const texts = [('value' in result ? toDisplayValue(result.value) : null) ?? []].flat().map(String)
  if (key !== 'prefixLength') return texts
  // `prefixLength` has one value per pool. Fill in the default for the pools that were given none.
  const rest = config.pools.slice(texts.length).map(({ prefix }) => prefix)
  return [
    ...texts,
    ...pairPoolsWithSubnetLengths(rest, []).map(({ subnetLength }) => `${subnetLength}`),
  ]
}
