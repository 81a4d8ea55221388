/** Tests the aliases and links by which Docker answers a project's names without the agent. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  localAliasesOf,
  localDomainOfMember,
  localLinksOf,
  namesForTheAgent,
} from '../../../../src/features/compose/core/plan/local-aliases.ts'
import type { Plan, PlannedMember } from '../../../../src/features/compose/core/plan/networks.ts'
import type { Service } from '../../../../src/features/compose/core/plan/project.ts'
import { planOf } from './plans.ts'

const aliasesOf = (plan: Plan, member: PlannedMember): string[] =>
  localAliasesOf(plan, member, { carrier: 'starling', containerName: `shop-${member.name}-1` })

/** Follows a link, as Docker does, and returns the services that have the alias. */
function lookUp(plan: Plan, from: string, name: string): string {
  const client = plan.members.find((each) => each.name === from) ?? assert.fail()
  const asked = `${name}.${localDomainOfMember(plan, client)}`
  const link = localLinksOf(plan, client, 'starling').find((each) => each.endsWith(`:${asked}`))
  const alias = link?.replace(/:.*/, '') ?? asked
  return plan.members
    .flatMap((each) => (aliasesOf(plan, each).includes(alias) ? each.name : []))
    .join()
}

test('a name is found on the first shared network that has it, and a link goes before it', () => {
  const on = (network: string, ...aliases: string[]): Service => ({
    networks: { [network]: { aliases } },
  })
  const plan = planOf(
    {
      web: { networks: { back: null, front: null }, links: ['db:sql'], external_links: ['far:b'] },
      db: on('back', 'cache'),
      a: on('front', 'cache'),
      b: on('front', 'sql'),
      c: on('front'),
    },
    { back: {}, front: {} },
  )
  assert.deepEqual(
    ['db', 'shop-db-1', 'a', 'cache', 'sql', 'b'].map((name) => lookUp(plan, 'web', name)),
    ['db', 'db', 'a', 'db', 'db', ''],
  )
  assert.deepEqual(
    ['db', 'web', 'cache', 'sql'].map((name) => lookUp(plan, 'c', name)),
    ['', 'web', 'a', 'b'],
  )
})

test("on a network that is left to Docker, a link leads to Docker's own name", () => {
  const plan = planOf(
    {
      web: { networks: { default: null, lan: { aliases: ['db'] } } },
      db: { networks: { lan: null } },
    },
    { lan: { driver: 'macvlan' } },
  )
  const [web = assert.fail()] = plan.members
  assert.ok(localLinksOf(plan, web, 'shop_lan').includes(`db:db.${localDomainOfMember(plan, web)}`))
})

test('the agent answers the names of such a network if an earlier one spans hosts', () => {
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

test('a network and a link for each service add no aliases or local links to the others', () => {
  const countFor = (size: number): number => {
    const names = Array.from({ length: size }, (_, at) => `s${at}`)
    const plan = planOf(
      Object.fromEntries(
        names.map((name) => [
          name,
          { networks: { default: null, [name]: null }, links: [`s0:to-${name}`] },
        ]),
      ),
      Object.fromEntries(names.map((name) => [name, {}])),
    )
    const member = plan.members.at(-1) ?? assert.fail()
    return aliasesOf(plan, member).length + localLinksOf(plan, member, 'starling').length
  }
  assert.equal(countFor(200), countFor(5))
})
