/** Clock faults. libfaketime shifts the clock of one agent, because containers share the machine's wall clock. */

import { restartAgent, runningAgentPid } from './agents.ts'
import type { FaultInjector, FaultTargets } from './fault.ts'
import { grantAndReleaseLease } from './writes.ts'

const hourMs = 3_600_000

export const setClockAhead: FaultInjector = (victims) => jump(victims, '+1h')
export const setClockBehind: FaultInjector = (victims) => jump(victims, '-1h')

/** Shifts the agent's clock. Then restarts the agent, because it reads the wall clock only at startup. */
async function jump(victims: FaultTargets, ahead: string) {
  const { site, host } = victims
  await runningAgentPid(host)
  await site.setClock(host, ahead)
  const restarted = await restartAgent(victims)
  return async () => {
    await restarted()
    await host.converged()
    const since = await grantAndReleaseLease(host, 'clock').catch(() => '')
    await site.setClock(host, '+0')
    await (await restartAgent(victims))()
    const wrongMs = Math.abs(Date.parse(since) - Date.now())
    return { what: 'its lease is an hour off', count: wrongMs > hourMs / 2 ? 1 : 0 }
  }
}
