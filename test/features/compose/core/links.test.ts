/** Tests the links by which Docker passes a project's names on to our resolver. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { namesForTheResolver } from '../../../../src/features/compose/core/plan/links.ts'
import { planOf } from './plans.ts'

test('we answer the services of a network that is left to Docker, which an earlier one may hide', () => {
  const plan = planOf(
    { web: { networks: { default: null, lan: null } }, db: { networks: { lan: null } } },
    { lan: { driver: 'macvlan' } },
  )
  assert.deepEqual(namesForTheResolver(plan, plan.members), ['web', 'db'])
})

test('a name with a colon gets no link, which Docker would refuse', () => {
  const plan = planOf({ db: { networks: { default: { aliases: ['db:5432'] } } } })
  assert.deepEqual(namesForTheResolver(plan, plan.members), ['db'])
})
