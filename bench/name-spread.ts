/**
 * Simulates how long a new name takes to the last host of a large cluster. The simulator grows with the square of the
 * nodes, so 1,000 need 13 minutes and 10 GB:
 *
 *     node --max-old-space-size=15000 --max-semi-space-size=128 bench/run.ts name-spread --hosts 1000
 */

import { measurePropagation } from '../simulations/sim/propagation.ts'
import { type Benchmark, figure } from './benchmark.ts'

export const nameSpread: Benchmark = async ({ quick, print, hosts = quick ? 4 : 128 }) => {
  print(`${hosts} simulated hosts, each of which starts a container a minute`)
  const takenMs = measurePropagation({
    nodes: hosts,
    samples: quick ? 2 : 200,
    knowsContainer: ({ names }, { naming }) =>
      [...(names?.all(naming?.names[0]) ?? [])].length === 1,
  })
  return {
    figures: [
      figure(`lease to answer on the last of ${hosts} hosts`, 'ms', takenMs, {
        goal: { p99Max: 2_000 },
      }),
    ],
    notes: [`messages take 1 to 5 ms, and agents no time; the slowest: ${Math.max(...takenMs)} ms`],
  }
}
