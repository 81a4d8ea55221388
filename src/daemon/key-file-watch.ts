/** Reports a key file that has changed under the running agent, as after a restore of the settings. */

import { setImmediate as nextTurn } from 'node:timers/promises'
import { runRepeatedly } from '../ports/clock.ts'
import { createProblemReporter } from '../ports/problem-reporter.ts'
import type { ClusterKeys } from './cluster-keys.ts'
import type { DaemonContext, RunningFeature } from './hooks.ts'

const checkIntervalMs = 5_000

export interface KeyFileWatch {
  /** Checks the file now. Resolves once the core has handled the result. */
  check(): Promise<void>
  start(): RunningFeature | undefined
}

export function createKeyFileWatch(
  keys: ClusterKeys,
  { config, clock, reportProblem }: Pick<DaemonContext, 'config' | 'clock' | 'reportProblem'>,
): KeyFileWatch {
  const subject = config.clusterKeyFile ?? ''
  const report = createProblemReporter(reportProblem, { code: 'key-file-changed', subject })
  const check = async (): Promise<void> => {
    report(keys.findKeyFileFault())
    await nextTurn()
  }
  return {
    check,
    start() {
      if (subject === '') return undefined
      const loop = runRepeatedly(clock, () => check().then(() => checkIntervalMs))
      return { close: () => loop.stop() }
    },
  }
}
