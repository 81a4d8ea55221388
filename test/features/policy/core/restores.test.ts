/**
 * Restores hosts from backups during the simulator's storms, while the operator locks hosts out and switches isolation
 * and encryption on. `SEEDS=500` plays more storms, from `SEED` on.
 */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { restoresScenario } from '../../../../simulations/sim/restores.ts'
import { simulate } from '../../../../simulations/sim/simulate.ts'
import { stagedEncryption } from '../../../../simulations/sim/stageable-setting.ts'
import { randomSeed as first } from '../../../seed.ts'
import { stagedIsolation } from './staged-isolation.ts'

for (let seed = first; seed < first + Number(process.env.SEEDS ?? 4); seed += 1) {
  const scenario = restoresScenario(seed, undefined, [stagedEncryption, stagedIsolation])
  test(`storm ${seed}: ${scenario.guarantee}`, () => {
    const { violations } = simulate({ scenario, nodes: 4 + (seed % 5), seed })
    assert.deepEqual(violations, [])
  })
}
