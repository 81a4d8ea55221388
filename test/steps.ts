/** Measures work without a clock, by how often V8 enters the functions and blocks of src/. */

import { Session } from 'node:inspector'

const session = new Session()
session.connect()
session.post('Profiler.enable')
session.post('Profiler.startPreciseCoverage', { callCount: true, detailed: true })

export function stepsOf(work: () => void): number {
  takeSteps()
  work()
  return takeSteps()
}

/** A session in the same thread answers at once. Reading the counts resets them. */
function takeSteps(): number {
  let steps = 0
  session.post('Profiler.takePreciseCoverage', (_, { result }) => {
    const ranges = result
      .filter(({ url }) => url.includes('/src/'))
      .flatMap(({ functions }) => functions.flatMap((each) => each.ranges))
    steps = ranges.reduce((sum, { count }) => sum + count, 0)
  })
  return steps
}
