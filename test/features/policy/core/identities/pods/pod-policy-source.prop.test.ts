/** Compares the compiler, fed with changes, with a naive evaluator. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { fc } from '../../../../../seed.ts'
import { PolicyCompilerFixture } from '../../../compiler-fixture.ts'
import {
  anySequenceOfClusterStates,
  connectionAttemptsBetweenAllPairs,
} from '../../../random-cluster-states.ts'
import { isAllowedBySpec } from '../../../reference-evaluator.ts'

test('after each change, both nodes together pass what the policies allow', () => {
  const verdicts = { true: 0, false: 0 }
  fc.assert(
    fc.property(anySequenceOfClusterStates(6), (scenes) => {
      const nodes = [new PolicyCompilerFixture(0), new PolicyCompilerFixture(1)]
      for (const state of scenes) {
        for (const compiler of nodes) compiler.applyState(state)
        for (const probe of connectionAttemptsBetweenAllPairs(state, ['10.0.0.1', 'fd00:2::1'])) {
          const expected = isAllowedBySpec(state, probe)
          verdicts[`${expected}`] += 1
          if (nodes.every((compiler) => compiler.allowsConnection(probe)) !== expected)
            assert.fail(JSON.stringify(probe))
        }
      }
    }),
    { numRuns: 100 },
  )
  assert.ok(verdicts.false > verdicts.true / 10 && verdicts.true > verdicts.false / 10)
})
