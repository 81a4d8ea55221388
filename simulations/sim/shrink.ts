/** Shrinks a failing storm (a run of random faults) to a minimal case, by trying fewer hosts and then fewer faults. */

import { shrink } from '../shrink.ts'
import { type Outcome, simulate } from './simulate.ts'
import { drawFaults, storm } from './storm.ts'

export interface Storm {
  readonly seed: number
  readonly nodes: number
  /** Indexes of the faults to play. */
  readonly only: readonly number[]
}

/** Limit on the number of simulations. */
const triesMax = 60

export const wholeStorm = (seed: number, nodes: number): Storm => ({
  seed,
  nodes,
  only: drawFaults(seed).map((_, place) => place),
})

export const playStorm = (
  { seed, nodes, only }: Storm,
  onTrace?: (line: string) => void,
): Outcome =>
  simulate({
    scenario: storm(seed, new Set(only)),
    nodes,
    seed,
    ...(onTrace && { onTrace }),
  })

/** Returns the smallest failing storm found, which is `failing` itself if no smaller storm fails. */
export function shrinkStorm(failing: Storm): Promise<Storm> {
  const fewerHosts = [3, 4, 6, 8, 12, 16].map(
    (nodes) => (each: Storm) => (nodes < each.nodes ? { ...each, nodes } : undefined),
  )
  const fewerFaults = failing.only.map((place) => (each: Storm) => ({
    ...each,
    only: each.only.filter((other) => other !== place),
  }))
  return shrink(failing, [...fewerHosts, ...fewerFaults], {
    fails: (each) => playStorm(each).violations.length > 0,
    hasTime: (tries) => tries < triesMax,
  })
}
