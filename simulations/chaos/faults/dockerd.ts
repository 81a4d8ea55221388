/** Faults of the Docker daemon, during which the containers keep running. */

import type { FaultInjector } from './fault.ts'

/** Kills dockerd. The repair starts it again, and it reattaches to its containers. */
export const crashDockerd: FaultInjector = async ({ cluster: { daemon } }) => {
  const before = daemon.pid
  await daemon.stop('SIGKILL')
  return async () => {
    await daemon.start()
    return { what: 'another dockerd', count: daemon.pid === before ? 0 : 1 }
  }
}
