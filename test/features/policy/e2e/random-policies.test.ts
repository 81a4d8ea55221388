/** Sends packets of both families through the rules of drawn policies, on one bridge and between two hosts. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { withLab } from '../../../e2e/lab.ts'
import { fc } from '../../../seed.ts'
import {
  anySequenceOfClusterStates,
  connectionAttemptsBetweenAllPairs,
  maxGeneratedPods,
  podAddressesForIndex,
} from '../random-cluster-states.ts'
import { isAllowedBySpec } from '../reference-evaluator.ts'
import { PolicyTestbed } from '../testbed.ts'

test('packets pass exactly where the policies allow', () =>
  withLab('drawn', async (lab) => {
    const places = Array.from({ length: maxGeneratedPods }, (_, slot) => ({
      addresses: podAddressesForIndex(slot),
      node: slot % 2 ? (1 as const) : (0 as const),
    }))
    const testbed = await PolicyTestbed.build(lab, places)
    const verdicts = { true: 0, false: 0 }
    for (const state of fc.sample(anySequenceOfClusterStates(40), { numRuns: 1 }).flat()) {
      await testbed.applyState(state)
      const probes = connectionAttemptsBetweenAllPairs(state).map((probe) => ({
        ...probe,
        isExpected: isAllowedBySpec(state, probe),
      }))
      for (const { isExpected } of probes) verdicts[`${isExpected}`] += 1
      assert.deepEqual(await testbed.findMismatches(probes), [], JSON.stringify(state))
    }
    assert.ok(Math.min(verdicts.true, verdicts.false) > 1_000, JSON.stringify(verdicts))
    assert.equal(testbed.fullRewriteCount, 2, 'each later write has only the difference')
  }))
