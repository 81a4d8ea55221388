/** Talks to native/starling-supervisor.c, the first process of the agent's container. */

import { rm } from 'node:fs/promises'
import { tryReadText } from '../../../adapters/doctor/fact.ts'
import { pollUntil } from '../../../ports/clock.ts'
import { systemClock } from '../../../ports/system-clock.ts'
import { supervisorStateFile } from '../layout.ts'

async function readState(): Promise<{ restarts: number; failures: number }> {
  const text = (await tryReadText(supervisorStateFile)) ?? '0 0'
  const [restarts = 0, failures = 0] = text.split(' ').map(Number)
  return { restarts, failures }
}

export const hasAgentFailed = async (): Promise<boolean> => (await readState()).failures > 0

/** Call this before a container starts, so that the failures of its predecessor are not taken for its own. */
export const forgetFailures = (): Promise<void> => rm(supervisorStateFile, { force: true })

/** Works only inside the agent's container. Resolves once the old agent has exited. */
export async function restartAgentProcess(): Promise<void> {
  const before = await readState()
  process.kill(1, 'SIGHUP')
  await pollUntil(systemClock, async () => (await readState()).restarts !== before.restarts, {
    everyMs: 20,
    withinMs: 20_000,
  })
}
