/** Keeps an agent from admitting anybody, unless its settings say that it should. */

import { environmentVariableOf, flagNameOf } from './names.ts'
import type { ConfigProblem, LoadedConfig } from './source.ts'

export const hasAdmission = (config: LoadedConfig['config']): boolean =>
  Boolean(config.clusterKey) || config.operatorKeys.length > 0 || config.admitAnyone

/**
 * Loading the settings does not check this, because commands such as `down` and `set` must work with the settings of an
 * agent that cannot start.
 */
export function findMissingAdmission({
  config,
  settings,
  settingsFile,
}: LoadedConfig): ConfigProblem | undefined {
  if (hasAdmission(config)) return undefined
  const hasOnlyVariables = settings.every(({ from }) => from !== 'flag')
  const word = hasOnlyVariables
    ? `the variable ${environmentVariableOf('admitAnyone')}=true`
    : flagNameOf('admitAnyone')
  return {
    where: 'clusterKey',
    message: 'is not set, so anybody could join the cluster and take over its routes',
    mend: `give all hosts a key (docs/reference/admission.md), or to stay open, add ${settingsFile ? `"admitAnyone: true" to ${settingsFile}` : word}`,
  }
}
