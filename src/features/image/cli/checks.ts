/** Checks that dockerd can reach the agent in its container. */

import { existsSync } from 'node:fs'
import {
  type CheckFinding,
  type DoctorCheck,
  failureFinding,
  okFinding,
} from '../../../cli/doctor/check.ts'
import { isInInstalledContainer, relaySocket, starlingInContainer } from '../layout.ts'

const fix = `${starlingInContainer} up`

export const checks: readonly DoctorCheck[] = [
  {
    code: 'docker-relay',
    group: 'containers',
    failureDescription:
      'The agent runs in a container, and the plugin through which dockerd calls it is disabled or removed. New containers get no address.',
    fix,
    evaluate: () => (isInInstalledContainer ? checkRelay() : []),
  },
]

/** The managed plugin removes its socket when it stops, and dockerd restarts a plugin that crashes. */
export const checkRelay = (): CheckFinding =>
  existsSync(relaySocket)
    ? okFinding("Docker's plugin starling-relay runs")
    : failureFinding(
        "Docker's plugin starling-relay does not run, so new containers get no address",
        fix,
      )
