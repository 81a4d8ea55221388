/** Measures work deterministically, by counting how often V8 enters the functions and blocks in src/. */

import { Session } from 'node:inspector'

const session = new Session()
session.connect()
session.post('Profiler.enable')
session.post('Profiler.startPreciseCoverage', { callCount: true, detailed: true })

export function countExecutedBasicBlocks(work: () => void): number {
  readAndResetCounts()
  work()
  return readAndResetCounts()
}

/**
 * Reads and resets the execution counts. The callback runs synchronously, because the inspector session is on the same
 * thread.
 */
function readAndResetCounts(): number {
  let steps = 0
  session.post('Profiler.takePreciseCoverage', (_, { result }) => {
    const ranges = result
      .filter(({ url }) => url.includes('/src/'))
      .flatMap(({ functions }) => functions.flatMap((each) => each.ranges))
    steps = ranges.reduce((sum, { count }) => sum + count, 0)
  })
  return steps
}
