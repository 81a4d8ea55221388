/** Implements `starling check-upgrade`, which the package runs before it stops the agent of the old version. */

import { ApiError, withApiClient } from '../api/client.ts'
import { loadConfig } from '../config/config.ts'
import { findMissingAdmission } from '../config/missing-admission.ts'
import { settingsSchemaOf } from '../config/schema.ts'
import { formatConfigProblem } from '../config/source.ts'
import type { CliFeatures } from './feature.ts'
import { CommandError, exitCode, queryTimeoutMs } from './session.ts'
import { findSystemdService } from './systemd.ts'

/** Fails if this version would not start with the service's settings. */
export async function checkUpgrade({
  features,
}: {
  readonly features: CliFeatures
}): Promise<number> {
  const schema = settingsSchemaOf(features)
  const env = (await findSystemdService())?.environment ?? {}
  const loaded = loadConfig({ schema, args: [], env })
  const [problem] = loaded.ok ? [findMissingAdmission(loaded)] : loaded.problems
  if (!problem || (loaded.ok && (await isAdmissionInFlags(loaded.config.socket))))
    return exitCode.success
  throw new CommandError(
    'usage',
    `the old agent keeps running, because the new one would not start: ${formatConfigProblem(problem)}. Then run dpkg --configure starling`,
  )
}

/** The operator's own `ExecStart` may have flags, which only the running agent knows. */
async function isAdmissionInFlags(socket: string): Promise<boolean> {
  const answer = await withApiClient(socket, (agent) => agent.call('Settings', {}, queryTimeoutMs))
  const keys = ['clusterKey', 'clusterKeyFile', 'operatorKey', 'admitAnyone']
  return (
    !(answer instanceof ApiError) &&
    answer.settings.some(({ key, from }) => keys.includes(key) && from === 'flag')
  )
}
