/** Shrinks a failing storm (a run of random faults) to a minimal case, by trying fewer hosts and then fewer faults. */

import { shrink } from '../shrink.ts'
import { type SimulationResult, simulate } from './simulate.ts'
import { faultStormScenario, pickRandomFaults } from './storm.ts'

export interface RandomFaultTestCase {
  readonly seed: number
  readonly nodes: number
  /** The faults to inject, as indexes into the list that `pickRandomFaults` returns for the seed. */
  readonly faultIndexes: readonly number[]
}

/** The most simulations to run while shrinking one failure. */
const triesMax = 60

export const testCaseWithAllFaults = (seed: number, nodes: number): RandomFaultTestCase => ({
  seed,
  nodes,
  faultIndexes: pickRandomFaults(seed).map((_, place) => place),
})

export const runFaultStorm = (
  { seed, nodes, faultIndexes }: RandomFaultTestCase,
  onTrace?: (line: string) => void,
): SimulationResult =>
  simulate({
    scenario: faultStormScenario(seed, new Set(faultIndexes)),
    nodes,
    seed,
    ...(onTrace && { onTrace }),
  })

/** Shrinks a failing test case to the fewest hosts and faults that still fail. */
export function shrinkFaultStorm(failing: RandomFaultTestCase): Promise<RandomFaultTestCase> {
  const fewerHosts = [3, 4, 6, 8, 12, 16].map(
    (nodes) => (each: RandomFaultTestCase) => (nodes < each.nodes ? { ...each, nodes } : undefined),
  )
  const fewerFaults = failing.faultIndexes.map((place) => (each: RandomFaultTestCase) => ({
    ...each,
    faultIndexes: each.faultIndexes.filter((other) => other !== place),
  }))
  return shrink(failing, [...fewerHosts, ...fewerFaults], {
    fails: (each) => runFaultStorm(each).violations.length > 0,
    hasTime: (tries) => tries < triesMax,
  })
}
