/**
 * Repeats those checks of `starling doctor` whose failure the agent would not notice in its own work, so that `status`
 * is not OK while `doctor` fails.
 */

import { access, constants } from 'node:fs/promises'
import { readKernelModules } from '../adapters/doctor/modules.ts'
import { readSysctls } from '../adapters/doctor/network.ts'
import { readStateDirectorySpace } from '../adapters/doctor/state-directory.ts'
import { type OneOrMoreFindings, parseDoctorSettings } from '../cli/doctor/check.ts'
import { checkStateSpace, checkStateWrite } from '../cli/doctor/host-checks.ts'
import { checkModulesForContainers } from '../cli/doctor/kernel-check.ts'
import { checkIpv6Mtu, checkRouterAdvertisements } from '../cli/doctor/network-checks.ts'
import { stringifySetting } from '../config/config.ts'
import { type Backoff, backoffMs } from '../core/step/backoff.ts'
import { runRepeatedly } from '../ports/clock.ts'
import { errorCodeOf } from '../ports/errors.ts'
import { createProblemReporter } from '../ports/problem-reporter.ts'
import type { DaemonContext, RunningFeature } from './hooks.ts'

const checkIntervalMs = 10_000
/** Many failures last only a moment, such as that of a new bridge before the CNI plugin has set its sysctls. */
const recheckBackoff: Backoff = { minMs: 1_000, maxMs: checkIntervalMs }

export function watchHost(context: DaemonContext): RunningFeature {
  const setup = parseDoctorSettings(context.settings.map(stringifySetting))
  const { stateDir, bridge } = setup
  const view = () => context.agentControl.view()
  let hasModules = false
  return repeatDoctorChecks(context, {
    async kernel() {
      // Reading the modules is too costly to repeat while they are there.
      if (hasModules) return []
      const findings = [
        checkModulesForContainers({ setup, kernel: await readKernelModules() }),
      ].flat()
      hasModules = findings.length === 0
      return findings
    },
    'state-space': async () => checkStateSpace({ state: await readStateDirectorySpace(stateDir) }),
    'state-write': async () => {
      // A real write would wake an idle disk. The agent reports a slow disk when it has something to store.
      const error = await access(stateDir, constants.W_OK).catch(errorCodeOf)
      return error ? checkStateWrite(stateDir, { error }) : []
    },
    'router-advertisements': async () =>
      checkRouterAdvertisements({
        setup,
        sysctls: await readSysctls([bridge]),
        uplink: view().uplink,
        containers: view().ipam.leases().length,
      }),
    mtu: async () => checkIpv6Mtu(setup, view().uplink, view().own.paths?.mtu),
  })
}

/** Evaluates the checks, which are keyed by their codes, and reports each failure as a problem. */
export function repeatDoctorChecks(
  { clock, reportProblem }: Pick<DaemonContext, 'clock' | 'reportProblem'>,
  checks: Readonly<Record<string, () => Promise<OneOrMoreFindings>>>,
): RunningFeature {
  const loops = Object.entries(checks).map(([subject, evaluate]) => {
    const report = createProblemReporter(reportProblem, { code: 'check-failed', subject })
    let failuresInRow = 0
    return runRepeatedly(clock, async () => {
      const failure = [await evaluate()].flat().find(({ verdict }) => verdict === 'fail')
      report(failure && `${failure.message} -> ${failure.mend}`)
      failuresInRow = failure ? failuresInRow + 1 : 0
      return failure ? backoffMs(recheckBackoff, failuresInRow) : checkIntervalMs
    })
  })
  // Do not wait for a check that is running, because it may hang on the disk.
  return { close: async () => void Promise.all(loops.map((loop) => loop.stop())) }
}
