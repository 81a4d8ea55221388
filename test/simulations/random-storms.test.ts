/** Runs random storms and cold starts under bad conditions, and tests the output of `npm run sim`. */

import assert from 'node:assert/strict'
import { execFileSync, spawnSync } from 'node:child_process'
import { describe, it } from 'node:test'
import { fileURLToPath } from 'node:url'
import { scenarios } from '../../simulations/sim/scenarios.ts'
import { runFaultStorm, testCaseWithAllFaults } from '../../simulations/sim/shrink.ts'
import { simulate } from '../../simulations/sim/simulate.ts'

const nodes = 8
/** Seeds with their numbers of hosts. Together they draw each kind of fault and of layout. `--swarm` plays more. */
const storms = [
  [2, 10],
  [3, 3],
  [6, 5],
  [11, 4],
  [23, 4],
  [75, 4],
  [207, 4],
  [232, 4],
  [253, 5],
] as const

describe('a seed', () => {
  it('plays storms of random faults', () => {
    for (const [seed, hosts] of storms) {
      const { violations, reproductionFlags } = runFaultStorm(testCaseWithAllFaults(seed, hosts))
      assert.deepEqual(violations, [], `npm run sim -- ${reproductionFlags}`)
    }
  })

  it('gives one trace of a storm', () => {
    const [one, other] = [1, 2].map(() => runFaultStorm(testCaseWithAllFaults(6, 3)).traceHash)
    assert.equal(one, other)
  })

  it('expects no record that a host published to nobody before it lost its disk', () => {
    assert.deepEqual(runFaultStorm({ seed: 103, nodes: 8, faultIndexes: [3, 5, 7] }).violations, [])
  })

  it('keeps the route to a hidden host that only one of several open nodes misses', () => {
    assert.deepEqual(
      runFaultStorm({ seed: 415, nodes: 6, faultIndexes: [0, 4, 5, 6] }).violations,
      [],
    )
  })

  it('separates two sites that took one number, although their hosts have one address', () => {
    assert.deepEqual(
      runFaultStorm({ seed: 205, nodes: 5, faultIndexes: [3, 9, 10] }).violations,
      [],
    )
  })

  it('does not hold the join of a node that was in sync before it began to wait', () => {
    assert.deepEqual(
      runFaultStorm({ seed: 257, nodes: 8, faultIndexes: [0, 3, 6, 10, 11] }).violations,
      [],
    )
  })

  it('converges if a fifth of all messages is lost and many arrive twice', () => {
    const [scenario] = scenarios
    assert.ok(scenario)
    const faults = { latencyMs: [1, 80], lossRate: 0.2, duplicateRate: 0.2 } as const
    assert.deepEqual(simulate({ scenario, nodes, seed: 4, faults }).violations, [])
  })

  it('converges above the size of a full mesh', () => {
    const [scenario] = scenarios
    assert.ok(scenario)
    assert.deepEqual(simulate({ scenario, nodes: 40, seed: 5 }).violations, [])
  })
})

describe('npm run sim', () => {
  const run = fileURLToPath(new URL('../../simulations/sim/run.ts', import.meta.url))

  it('prints how it converged and the trace hash', () => {
    const output = execFileSync(process.execPath, [run, '--nodes', '3', '--seed', '9'], {
      encoding: 'utf8',
    })
    assert.match(output, /all confirmed .*all kernels complete/)
    assert.match(output, /^trace [0-9a-f]{64}$/m)
    assert.match(output, /every checker is content/)
  })

  it('fails with the seed and the checker if a checker does', () => {
    const args = [run, '--nodes', '3', '--seed', '9', '--loss', '1']
    const { status, stdout } = spawnSync(process.execPath, args, { encoding: 'utf8' })
    assert.equal(status, 1)
    assert.match(stdout, /VIOLATED, seed 9: .*uniqueness/)
    assert.match(stdout, /again: npm run sim -- .*--seed 9/)
  })

  it('refuses unknown arguments', () => {
    for (const args of [['--nodes', '0'], ['--scenario', 'nonsense'], ['--nonsense']]) {
      const { status, stderr } = spawnSync(process.execPath, [run, ...args], { encoding: 'utf8' })
      assert.equal(status, 2, args.join(' '))
      assert.notEqual(stderr, '')
    }
  })
})
