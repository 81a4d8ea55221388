/** Tests that a failed schedule shrinks to fewer faults that still fail, within the time limit. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { parseChaosArguments } from '../../../simulations/chaos/options.ts'
import { scenarios } from '../../../simulations/chaos/plan/scenarios.ts'
import {
  type ChaosSchedule,
  filterSchedule,
  formatReplayArguments,
  randomSchedule,
  type ScheduledFault,
  scheduleShrinkingSteps,
} from '../../../simulations/chaos/plan/schedule.ts'
import { shrink } from '../../../simulations/shrink.ts'

const everything = scenarios.find(({ name }) => name === 'everything')
assert.ok(everything)
const schedule = randomSchedule({ seed: 5, hosts: 6, durationMs: 120_000, scenario: everything })
const faultsOf = ({ rounds }: ChaosSchedule): readonly ScheduledFault[] =>
  rounds.flatMap(({ faults }) => faults)
const ids = (each: ChaosSchedule): readonly number[] => faultsOf(each).map(({ id }) => id)

describe('a schedule with fewer faults', () => {
  it('keeps the others unchanged', () => {
    const kept = [2, 7, 14]
    const fewer = filterSchedule(schedule, ({ id }) => kept.includes(id))
    assert.deepEqual(ids(fewer), kept)
    assert.deepEqual(
      faultsOf(fewer),
      faultsOf(schedule).filter(({ id }) => kept.includes(id)),
    )
  })

  it('is repeated with the options that it prints', () => {
    for (const each of [schedule, filterSchedule(schedule, ({ id }) => id % 3 === 0)]) {
      const request = parseChaosArguments([...formatReplayArguments(each).split(' '), '--plan'])
      assert.deepEqual(request, { type: 'plan', schedule: each })
    }
  })
})

describe('shrinking', () => {
  const fails = (culprits: readonly number[]) => async (each: ChaosSchedule) =>
    culprits.every((id) => ids(each).includes(id))

  it('ends with the faults that are needed for the failure', async () => {
    const found = await shrink(schedule, scheduleShrinkingSteps(schedule), {
      fails: fails([3, 14]),
      hasTime: () => true,
    })
    assert.deepEqual(ids(found), [3, 14])
  })

  it('ends with the last failed schedule when the time is over', async () => {
    let plays = 2
    const hasTime = () => {
      plays -= 1
      return plays >= 0
    }
    const found = await shrink(schedule, scheduleShrinkingSteps(schedule), {
      fails: fails([14]),
      hasTime,
    })
    assert.ok(ids(found).includes(14))
    assert.ok(ids(found).length < ids(schedule).length)
    assert.ok(ids(found).length > 1)
  })
})

describe('npm run chaos', () => {
  it('says what is wrong with its options', () => {
    const wrong: readonly (readonly [readonly string[], RegExp])[] = [
      [['--scenario', 'peace'], /^no scenario peace: kill-peers, /],
      [['--hosts', '2'], /^--hosts is a number from 3 to 32$/],
      [['--duration', '0'], /^--duration is a number of seconds/],
      [['--seed', '-1'], /seed/],
      [['--only', '9999'], /^nothing is left of /],
      [['--repeat', '0'], /^--repeat is a number above 0$/],
      [['--whatever'], /--whatever/],
    ]
    for (const [args, complaint] of wrong) {
      const request = parseChaosArguments([...args])
      assert.equal(typeof request, 'string')
      assert.match(String(request), complaint)
    }
  })
})
