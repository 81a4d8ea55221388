/** Tests the links by which Docker passes a project's names on to our resolver. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { namesForTheAgent } from '../../../../src/features/compose/core/plan/links.ts'
import { planOf } from './plans.ts'

test('we answer the names of a network that is left to Docker if an earlier one spans hosts', () => {
  const namesIfCalled = (key: string) => {
    const plan = planOf(
      { web: { networks: { default: null, [key]: null } }, db: { networks: { [key]: null } } },
      { [key]: { driver: 'macvlan' } },
    )
    return namesForTheAgent(plan, plan.members)
  }
  assert.deepEqual(
    ['ahead', 'later'].map((key) => namesIfCalled(key).includes('db')),
    [false, true],
  )
})

test('a name with a colon gets no link, which Docker would refuse', () => {
  const plan = planOf({ db: { networks: { default: { aliases: ['db:5432'] } } } })
  assert.deepEqual(namesForTheAgent(plan, plan.members), ['db'])
})
