/** Faults of the Docker daemon, while the containers go on. */

import type { Play } from './fault.ts'

/** The daemon restarts and finds its containers. */
export const crashDockerd: Play = async ({ site: { daemon } }) => {
  const before = daemon.pid
  await daemon.stop('SIGKILL')
  return async () => {
    await daemon.start()
    return { what: 'another dockerd', count: daemon.pid === before ? 0 : 1 }
  }
}
