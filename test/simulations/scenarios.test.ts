/** Runs every scenario: all checkers pass, and a seed reproduces its run. SEEDS sets the number of seeds. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { scenarios } from '../../simulations/sim/scenarios.ts'
import { simulate } from '../../simulations/sim/simulate.ts'

const seeds = Number(process.env.SEEDS ?? 1)
/** All scenarios share one source of randomness. With one seed, only these are replayed. */
const replayed = ['cold-start', 'hosts-die', 'small-subnets', 'routers', 'rolling-encryption']

describe('simulation', () => {
  for (const scenario of scenarios) {
    // The insider's story is long, and its checks compare each host with each other.
    const nodes = scenario.name === 'insider' && seeds === 1 ? scenario.nodesMin : 8
    const traces = new Set<string>()
    for (let seed = 1; seed <= seeds; seed += 1) {
      it(`${scenario.name}: ${scenario.guarantee} (seed ${seed})`, () => {
        const { violations, phases, traceHash } = simulate({ scenario, nodes, seed })
        assert.deepEqual(violations, [])
        assert.ok(phases.length > 0)
        assert.ok(!traces.has(traceHash), 'another seed gives another trace')
        traces.add(traceHash)
      })
    }

    if (seeds === 1 && !replayed.includes(scenario.name)) continue
    it(`${scenario.name}: one seed gives one trace`, () => {
      const { traceHash } = simulate({ scenario, nodes, seed: 1 })
      assert.ok(traces.has(traceHash))
    })
  }

  it('has the scenarios to replay, and gives another trace for another seed', () => {
    const [scenario, ...others] = scenarios.filter(({ name }) => replayed.includes(name))
    assert.ok(scenario && seeds >= 1)
    assert.equal(others.length, replayed.length - 1)
    const [one, other] = [1, 2].map((seed) => simulate({ scenario, nodes: 8, seed }).traceHash)
    assert.notEqual(one, other)
  })
})
