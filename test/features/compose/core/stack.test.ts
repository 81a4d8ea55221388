/** Tests what becomes of the keys of a stack file. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Deploy, Service } from '../../../../src/features/compose/core/plan/project.ts'
import {
  shareOf,
  updatePolicyOf,
  withSwarmMeaning,
} from '../../../../src/features/compose/core/plan/stack.ts'
import { findStackLimits } from '../../../../src/features/compose/core/plan/stack-limits.ts'
import { planOf } from './plans.ts'

const inStack = (service: Service, others: Record<string, Service> = {}): Service =>
  withSwarmMeaning(
    planOf({ service, ...others }, { default: { driver: 'overlay' } }).project,
  ).services.get('service') ?? {}

test('a file whose keys Compose uses too stays as it is', () => {
  const deploy = { replicas: 2, placement: {}, resources: {}, restart_policy: { condition: 'any' } }
  const { project } = planOf({ web: { deploy, ports: [{ mode: 'ingress' }] } })
  assert.equal(withSwarmMeaning(project), project)
})

test('a service is restarted as in Swarm, unless it is meant to end', () => {
  const restartOf = (deploy: Deploy, more: Service = {}) => inStack({ deploy, ...more }).restart
  const onFailure = { condition: 'on-failure', max_attempts: 3 }
  assert.equal(restartOf({}), 'unless-stopped')
  assert.equal(restartOf({}, { restart: 'no' }), 'no')
  assert.equal(
    restartOf({ restart_policy: { condition: 'any' } }, { restart: 'no' }),
    'unless-stopped',
  )
  assert.equal(restartOf({ restart_policy: { condition: 'none' } }), 'no')
  assert.equal(restartOf({ restart_policy: onFailure }), 'on-failure:3')
  assert.equal(restartOf({ restart_policy: { ...onFailure, window: '2m0s' } }), 'on-failure')
  assert.equal(restartOf({ mode: 'replicated-job' }), 'on-failure')
  const waiting = {
    depends_on: { service: { condition: 'service_completed_successfully' } },
  } as const
  assert.equal(inStack({}, { waiting }).restart, 'no')
})

test('hosts share the replicas, and number them through', () => {
  const service = inStack({ deploy: { replicas: 4 } })
  assert.deepEqual(
    ['a', 'b', 'c'].map((node) => Object.values(shareOf(service, ['c', 'a', 'b'], node))),
    [
      [2, 1],
      [1, 3],
      [1, 4],
    ],
  )
  assert.equal(shareOf({ deploy: { replicas: 4 } }, ['a', 'b'], 'a').replicas, 4)
})

test('durations are read as Compose prints them', () => {
  const { delayMs, monitorMs } = updatePolicyOf({
    deploy: { update_config: { delay: '1h1m1.5s', monitor: '250ms' } },
  })
  assert.deepEqual([delayMs, monitorMs], [3_661_500, 250])
})

test('a key that would change the result is refused by name', () => {
  const ports = [{ published: '80' }]
  const rows: [RegExp, Service][] = [
    [/node.role == manager/, { deploy: { placement: { constraints: ['node.role == manager'] } } }],
    [/preferences/, { deploy: { replicas: 2, placement: { preferences: [{}] } } }],
    [/max_replicas_per_node/, { deploy: { replicas: 2, placement: { max_replicas_per_node: 1 } } }],
    [/generic_resources/, { deploy: { resources: { reservations: { generic_resources: [] } } } }],
    [/delay: 30s/, { deploy: { restart_policy: { delay: '30s' } } }],
    [/max_attempts/, { deploy: { restart_policy: { condition: 'any', max_attempts: 3 } } }],
    [/failure_action/, { deploy: { update_config: { failure_action: 'continue' } } }],
    [/max_failure_ratio/, { deploy: { update_config: { max_failure_ratio: 0.2 } } }],
    [/start-first.*ports/, { ports, deploy: { update_config: { order: 'start-first' } } }],
    [/replicas with published ports/, { ports, deploy: { replicas: 2 } }],
    [/Task.ID/, { environment: { A: '{{.Task.ID}}' } }],
    [
      /^$/,
      {
        ports,
        hostname: '{{.Node.Hostname}}',
        environment: { A: '{{.Other}}' },
        deploy: {
          placement: { constraints: ['node.platform.os == linux'] },
          restart_policy: { condition: 'on-failure', delay: '5s', max_attempts: 3 },
        },
      },
    ],
  ]
  for (const [expected, service] of rows) {
    const limits = findStackLimits('web', inStack(service), service.deploy?.replicas ?? 1)
    assert.match(limits.map(({ cause }) => cause).join(), expected)
  }
})
