/** Attacks real agents in a lab, and checks that everything still holds. */

import assert from 'node:assert/strict'
import { suite, test } from 'node:test'
import { attackAgents } from '../../simulations/hostile/arena.ts'
import { byArena, type Case, cases } from '../../simulations/hostile/cases.ts'
import { requireLabMachine } from '../../simulations/lab/iproute.ts'

/** Tests all attacks that this part of an agent defends against, and those that share agents with them. */
export function testAttacks(fixes: Case['fixes']): void {
  suite(`an attacker, and the ${fixes}`, () => {
    requireLabMachine()

    for (const together of byArena(cases).filter(([first]) => first.fixes === fixes)) {
      // The first test plays all attacks of its arena. Each test reports one result.
      let outcomes: ReturnType<typeof attackAgents> | undefined
      for (const [index, one] of together.entries()) {
        test(`${one.name}: ${one.promise}`, async (t) => {
          outcomes ??= attackAgents(together)
          const outcome = (await outcomes)[index]
          assert.ok(outcome)
          const { faults, attackMs, residentMb } = outcome
          t.diagnostic(`attack ${attackMs ?? 'held up'} ms`)
          t.diagnostic(`RSS ${residentMb.before} -> ${residentMb.after} MiB`)
          assert.deepEqual(faults, [])
        })
      }
    }
  })
}
