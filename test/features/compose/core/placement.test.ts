/** Tests which services a host takes, when their dependencies let them start, and how their places are told. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { unknownConstraintsOf } from '../../../../src/features/compose/core/plan/constraints.ts'
import {
  findUnmetDependencies,
  startableServices,
} from '../../../../src/features/compose/core/plan/dependencies.ts'
import {
  defaultServices,
  type ServicePlacement,
  yieldsTo,
} from '../../../../src/features/compose/core/plan/placement.ts'
import type { Dependency, Service } from '../../../../src/features/compose/core/plan/project.ts'
import { describeWhereabouts } from '../../../../src/features/compose/core/plan/whereabouts.ts'
import { planOf } from './plans.ts'

const placed = (service: string, state: string, own = false): ServicePlacement => ({
  service,
  state,
  own,
  node: own ? 'n1' : 'n2',
  nodeName: own ? 'h1' : 'h2',
  rank: 0,
  isJoint: false,
  hasData: false,
  agentDown: state === 'host-down',
})

const chosenOf = (services: Record<string, Service>, placements: readonly ServicePlacement[]) =>
  defaultServices(
    planOf(services).project,
    { placements, hostNames: ['h1'] },
    { active: Object.keys(services) },
  )

const chosenAmong = (names: readonly string[], placements: readonly ServicePlacement[]) =>
  chosenOf(Object.fromEntries(names.map((name) => [name, {}])), placements)

const constrained = (...constraints: string[]): Service => ({
  deploy: { placement: { constraints } },
})

test('only the first up without names takes the services that no host has', () => {
  const all = ['db', 'web', 'job']
  assert.deepEqual(chosenAmong(all, [placed('db', 'host-down')]), ['web', 'job'])
  assert.deepEqual(
    chosenAmong(all, [
      placed('db', 'plain', true),
      placed('db', 'healthy'),
      placed('job', 'plain'),
    ]),
    ['web'],
  )
  assert.deepEqual(chosenAmong(all, [placed('web', 'stopped', true)]), ['web'])
  assert.deepEqual(chosenAmong(all, [placed('db', 'unknown'), placed('web', 'unknown', true)]), [
    'web',
    'job',
  ])
})

test('a dependency is met, on its way, in need of the operator, or has failed', () => {
  const outlookOf = (dependency: Dependency, ...states: string[]) => {
    const { project } = planOf({ web: { depends_on: { db: dependency } } })
    return (
      findUnmetDependencies(
        project,
        ['web'],
        states.map((state) => placed('db', state)),
      )[0]?.outlook ?? 'met'
    )
  }
  const states = ['stopped', 'starting', 'healthy', 'unhealthy', 'completed', 'failed', 'host-down']
  const rowOf = (condition: Dependency['condition']) =>
    states.map((state) => outlookOf({ condition }, state)).join(' ')
  assert.equal(rowOf('service_started'), 'idle met met met met idle idle')
  assert.equal(rowOf('service_healthy'), 'idle progressing met failed idle idle idle')
  assert.equal(
    rowOf('service_completed_successfully'),
    'idle progressing progressing progressing met failed idle',
  )
  assert.equal(outlookOf({ condition: 'service_healthy' }, 'host-down', 'healthy'), 'met')
  assert.equal(outlookOf({ condition: 'service_healthy', required: false }), 'met')
})

test('a wait holds up only the services that depend on it', () => {
  const on = (name: string): Service => ({
    depends_on: { [name]: { condition: 'service_started' } },
  })
  const { project } = planOf({ edge: on('web'), web: on('api'), api: on('db'), db: {} })
  const waiting = ['edge', 'web', 'db']
  assert.deepEqual(
    startableServices(project, waiting, findUnmetDependencies(project, waiting, [])),
    ['db'],
  )
})

test("a stack file's constraints choose among the services, wherever they are now", () => {
  const services = {
    here: constrained('node.hostname == H1'),
    there: constrained('node.hostname==h2'),
    side: { network_mode: 'service:there' },
    notHere: constrained('node.hostname != h1'),
    notThere: constrained('node.hostname != h2', 'node.role == manager'),
    all: { deploy: { mode: 'global' } },
  }
  assert.deepEqual(chosenOf(services, []), ['here', 'notThere', 'all'])
  const moved = [
    placed('there', 'running', true),
    ...['here', 'notThere', 'all'].map((name) => placed(name, 'running')),
  ]
  assert.deepEqual(chosenOf(services, moved), ['here', 'all'])
  assert.deepEqual(unknownConstraintsOf(services.notThere), ['node.role == manager'])
})

test('of two hosts that take a service at once, exactly one yields', () => {
  const tentativeOn = (node: string) => ({ ...placed('db', 'tentative'), node })
  assert.deepEqual(
    [yieldsTo(tentativeOn('n2'), 'n1'), yieldsTo(tentativeOn('n1'), 'n2')],
    [false, true],
  )
  assert.ok(yieldsTo(placed('db', 'creating'), 'n1'))
})

test('a job that Docker retries is on its way, unless its agent cannot tell', () => {
  const { project } = planOf({
    web: { depends_on: { job: { condition: 'service_completed_successfully' } } },
  })
  const outlookIf = (agentDown: boolean) =>
    findUnmetDependencies(project, ['web'], [{ ...placed('job', 'restarting'), agentDown }])[0]
      ?.outlook
  assert.deepEqual([false, true].map(outlookIf), ['progressing', 'idle'])
})

test('services are told by their other hosts', () => {
  const placements = [
    ...['db', 'api', 'web'].map((name) => placed(name, 'running')),
    placed('web', 'running', true),
    placed('job', 'host-down'),
    placed('namesake', 'plain'),
  ]
  assert.deepEqual(
    describeWhereabouts(placements).map((line) => line.replace(/, and this.*/, '')),
    ['api, db are on h2', 'web is also on h2', 'job is on h2 (which is down)'],
  )
})
