/** Runs attacks against real agents in a lab, and checks that the agents' guarantees hold. */

import assert from 'node:assert/strict'
import { suite, test } from 'node:test'
import {
  type AttackCase,
  attackCases,
  groupCasesBySharedCluster,
} from '../../simulations/hostile/cases.ts'
import { runAttackCases } from '../../simulations/hostile/run-attack-cases.ts'
import { requireRootAndIproute } from '../../simulations/lab/iproute.ts'

/**
 * Registers tests for the attacks that `component` defends against. Attacks that share a test cluster form a group,
 * and the whole group is registered under the component of its first attack.
 */
export function registerAttackTests(component: AttackCase['defendedBy']): void {
  suite(`an attacker, and the ${component}`, () => {
    requireRootAndIproute()

    for (const group of groupCasesBySharedCluster(attackCases).filter(
      ([first]) => first.defendedBy === component,
    )) {
      // The first test runs all attacks that share this cluster. Each test then reports the result of its own attack.
      let outcomes: ReturnType<typeof runAttackCases> | undefined
      for (const [index, one] of group.entries()) {
        test(`${one.name}: ${one.guarantee}`, async (t) => {
          outcomes ??= runAttackCases(group)
          const outcome = (await outcomes)[index]
          assert.ok(outcome)
          const { failures, attackMs, residentMb } = outcome
          t.diagnostic(`attack ${attackMs ?? 'held up'} ms`)
          t.diagnostic(`RSS ${residentMb.before} -> ${residentMb.after} MiB`)
          assert.deepEqual(failures, [])
        })
      }
    }
  })
}
