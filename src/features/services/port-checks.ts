/** Checks whether this host's containers accept connections on the ports that their labels name. */

import { setMaxListeners } from 'node:events'
import { connect } from 'node:net'
import type { DaemonContext } from '../../daemon/hooks.ts'
import { repeat } from '../../ports/clock.ts'
import { codeOf } from '../../ports/thrown.ts'
import type { Check } from './core/own-containers.ts'

const pauseMs = { open: 500, closed: 200 }
/** Long enough for a second SYN, so that one lost packet or a full backlog does not count. */
const patienceMs = 2_000
/** Other errors are this host's own, and say nothing about the container. */
const refusals = ['ECONNREFUSED', 'EHOSTUNREACH', 'ETIMEDOUT']

export function checkPorts(
  { clock, deliver }: Pick<DaemonContext, 'clock' | 'deliver'>,
  wanted: () => readonly Check[],
): { wake(): void; close(): Promise<void> } {
  const running = new Map<string, ReturnType<typeof repeat>>()
  const open = new Map<string, boolean>()
  const closing = new AbortController()
  setMaxListeners(0, closing.signal)
  const follow = (check: Check) =>
    repeat(clock, async () => {
      const isOpen = await accepts(check, closing.signal)
      if (running.has(check.key) && isOpen !== undefined && isOpen !== open.get(check.key))
        deliver({ type: 'ports-checked', open: new Map(open.set(check.key, isOpen)) })
      return isOpen ? pauseMs.open : pauseMs.closed
    })
  return {
    wake() {
      const checks = new Map(wanted().map((check) => [check.key, check]))
      for (const [key, checking] of running) {
        if (checks.has(key)) continue
        void checking.stop()
        running.delete(key)
        open.delete(key)
      }
      for (const [key, check] of checks) if (!running.has(key)) running.set(key, follow(check))
    },
    async close() {
      closing.abort()
      await Promise.all([...running.values()].map((checking) => checking.stop()))
    },
  }
}

function accepts({ address, port }: Check, closing: AbortSignal): Promise<boolean | undefined> {
  return new Promise((resolve) => {
    const socket = connect({ host: address.text, port, timeout: patienceMs })
    const end = (result: boolean | undefined): void => {
      closing.removeEventListener('abort', abort)
      socket.destroy()
      resolve(result)
    }
    const abort = (): void => end(undefined)
    closing.addEventListener('abort', abort)
    socket.on('connect', () => end(true))
    // After a pause of the agent, the timer comes before the answer is read.
    socket.on('timeout', () => setImmediate(end, false))
    socket.on('error', (error) => end(refusals.includes(codeOf(error)) ? false : undefined))
  })
}
