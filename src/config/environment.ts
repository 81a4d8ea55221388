/** Reads settings from environment variables. */

import { hostRootEnvVarName } from '../ports/host-path.ts'
import {
  configFileEnvVarName,
  didYouMean,
  environmentVariableOf,
  environmentVariablePrefix,
  invitationEnvVarName,
} from './names.ts'
import type { SettingsSchema } from './schema.ts'
import {
  type ConfigProblem,
  type RawSetting,
  type SettingsSource,
  splitRawValues,
} from './source.ts'

export type Environment = Readonly<Record<string, string | undefined>>

/**
 * Reads the `STARLING_*` variables. An empty variable counts as unset, because Compose files and systemd units often
 * define variables without a value.
 */
export function parseSettingsFromEnvironment(
  { keys, fieldOf }: SettingsSchema,
  env: Environment,
): SettingsSource {
  const keyByVariable = new Map(keys.map((key) => [environmentVariableOf(key), key]))
  const rawSettings = new Map<string, RawSetting>()
  const problems: ConfigProblem[] = []
  for (const variable of Object.keys(env).sort()) {
    const value = env[variable]
    if (!variable.startsWith(environmentVariablePrefix) || !value) continue
    if ([configFileEnvVarName, invitationEnvVarName, hostRootEnvVarName].includes(variable))
      continue
    const key = keyByVariable.get(variable)
    if (key === undefined || value.startsWith('tcp://')) {
      problems.push(unknownVariableProblem(variable, value, [...keyByVariable.keys()]))
      continue
    }
    const values = splitRawValues(value, fieldOf(key).list, variable)
    rawSettings.set(key, { from: 'environment', where: variable, values })
  }
  return { rawSettings, problems }
}

function unknownVariableProblem(
  variable: string,
  value: string,
  variables: readonly string[],
): ConfigProblem {
  // If a Service is named `starling`, Kubernetes adds STARLING_* variables to every pod. They look like misspelled
  // settings, so tell the operator where they come from.
  if (value.startsWith('tcp://') || /^STARLING_(SERVICE_|PORT_[0-9])/.test(variable)) {
    return {
      where: variable,
      message: 'is a variable that Kubernetes adds for a Service named starling',
      mend: 'set enableServiceLinks: false in the pod',
    }
  }
  const mend =
    didYouMean(variable, [...variables, configFileEnvVarName]) ??
    'unset it; docs/reference/configuration.md lists them all'
  return { where: variable, message: 'is an unknown variable', mend }
}
