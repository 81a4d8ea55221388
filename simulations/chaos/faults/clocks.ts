/** Clock faults. libfaketime shifts the clock of one agent, because containers share the machine's wall clock. */

import { restartAgent, runningAgentPid } from './agents.ts'
import type { FaultInjector, FaultTargets } from './fault.ts'
import { grantAndReleaseLease } from './lease-churn.ts'

const hourMs = 3_600_000

export const setClockAhead: FaultInjector = (victims) => shiftClock(victims, '+1h')
export const setClockBehind: FaultInjector = (victims) => shiftClock(victims, '-1h')

/** Shifts the agent's clock. Then restarts the agent, because it reads the wall clock only at startup. */
async function shiftClock(victims: FaultTargets, offset: string) {
  const { cluster, host } = victims
  await runningAgentPid(host)
  await cluster.setClockOffset(host, offset)
  const restarted = await restartAgent(victims)
  return async () => {
    await restarted()
    await host.waitForConvergence()
    const since = await grantAndReleaseLease(host, 'clock').catch(() => '')
    await cluster.setClockOffset(host, '+0')
    await (await restartAgent(victims))()
    const wrongMs = Math.abs(Date.parse(since) - Date.now())
    return { what: 'its lease is an hour off', count: wrongMs > hourMs / 2 ? 1 : 0 }
  }
}
