/** Checks whether this host's containers accept connections on the ports that their labels name. */

import type { DaemonContext } from '../../daemon/hooks.ts'
import { runRepeatedly } from '../../ports/clock.ts'
import type { TcpReadinessCheck } from './core/local-service-containers.ts'
import { probeTcpPort } from './tcp-probe.ts'

const checkIntervalMs = { open: 500, closed: 200 }

export function startTcpReadinessChecks(
  { clock, deliver }: Pick<DaemonContext, 'clock' | 'deliver'>,
  closeSignal: AbortSignal,
): { update(wanted: readonly TcpReadinessCheck[]): void; close(): Promise<void> } {
  const running = new Map<string, ReturnType<typeof runRepeatedly>>()
  const open = new Map<string, boolean>()
  const startCheck = (check: TcpReadinessCheck) => {
    let localPort = 0
    return runRepeatedly(clock, async () => {
      const result = await probeTcpPort({ ...check, localPort }, closeSignal)
      const isOpen = result.answer && result.answer === 'accepted'
      localPort = result.localPort
      if (running.has(check.key) && isOpen !== undefined && isOpen !== open.get(check.key))
        deliver({ type: 'ports-checked', open: new Map(open.set(check.key, isOpen)) })
      return isOpen ? checkIntervalMs.open : checkIntervalMs.closed
    })
  }
  return {
    update(wanted) {
      const checks = new Map(wanted.map((check) => [check.key, check]))
      for (const [key, checking] of running) {
        if (checks.has(key)) continue
        void checking.stop()
        running.delete(key)
        open.delete(key)
      }
      for (const [key, check] of checks) if (!running.has(key)) running.set(key, startCheck(check))
    },
    async close() {
      await Promise.all([...running.values()].map((checking) => checking.stop()))
    },
  }
}
