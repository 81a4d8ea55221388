/** Tests how often the agent repeats the checks of `starling doctor`. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate as settle } from 'node:timers/promises'
import { failureFinding } from '../../src/cli/doctor/check.ts'
import { repeatDoctorChecks } from '../../src/daemon/host-checks.ts'
import { ManualClock } from '../runtime/manual-clock.ts'

test('a new failure is checked again soon, and a lasting one as rarely as a success', async () => {
  const clock = new ManualClock()
  let isFailing = true
  let isReported = false
  const checks = repeatDoctorChecks(
    {
      clock,
      reportProblem({ active }) {
        isReported = active
      },
    },
    { example: async () => (isFailing ? failureFinding('it is broken', 'repair it') : []) },
  )
  await settle()
  /** Advances to the next check, and returns how long that took. */
  const awaitNextCheck = async () => {
    const pauseMs = Math.min(...clock.timerDeadlines) - clock.now()
    clock.advance(pauseMs)
    await settle()
    return pauseMs
  }

  for (const pauseMs of [1_000, 2_000, 4_000, 8_000, 10_000, 10_000])
    assert.deepEqual([await awaitNextCheck(), isReported], [pauseMs, true])
  isFailing = false
  assert.deepEqual([await awaitNextCheck(), isReported], [10_000, false])
  isFailing = true
  assert.deepEqual([await awaitNextCheck(), isReported], [10_000, true])
  isFailing = false
  assert.deepEqual([await awaitNextCheck(), isReported], [1_000, false])
  await checks.close?.()
})
