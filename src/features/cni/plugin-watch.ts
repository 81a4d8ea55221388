/** Reports it if the plugins of an installed network go missing, as after the removal or upgrade of their package. */

import { stat } from 'node:fs/promises'
import type { CheckFinding } from '../../cli/doctor/check.ts'
import type { DaemonContext, RunningFeature } from '../../daemon/hooks.ts'
import { repeatDoctorChecks } from '../../daemon/host-checks.ts'
import { checkPlugins } from './cli/checks.ts'
import {
  defaultConfDir,
  defaultPluginDirectories,
  inspectCniInstallation,
  inspectNetworkFiles,
} from './installation.ts'

export function watchPlugins(
  context: Pick<DaemonContext, 'clock' | 'reportProblem'>,
): RunningFeature {
  let inspectedAt: string | undefined
  let findings: readonly CheckFinding[] = []
  return repeatDoctorChecks(context, {
    'cni-plugins': async () => {
      // An inspection runs each plugin, so repeat it only after a change.
      const changedAt = await modificationTimes([defaultConfDir, ...defaultPluginDirectories])
      if (changedAt === inspectedAt) return findings
      // A failed inspection neither adds nor clears a finding, and is repeated.
      const found = await checkPluginsInUse().catch(() => undefined)
      if (found) [findings, inspectedAt] = [found, changedAt]
      return findings
    },
  })
}

async function checkPluginsInUse(): Promise<CheckFinding[]> {
  const { starlingFiles } = await inspectNetworkFiles(defaultConfDir)
  if (starlingFiles.length === 0) return []
  return [checkPlugins(await inspectCniInstallation({ confDir: defaultConfDir }))]
}

async function modificationTimes(directories: readonly string[]): Promise<string> {
  const stats = await Promise.all(directories.map((path) => stat(path).catch(() => undefined)))
  return stats.map((each) => each?.mtimeMs).join()
}
