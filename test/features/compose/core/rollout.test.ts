/** Tests where a command on the whole cluster puts services, and in which order it starts them. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { assignHosts } from '../../../../src/features/compose/core/plan/assignment.ts'
import type { ServicePlacement } from '../../../../src/features/compose/core/plan/placement.ts'
import { dependenciesOf, type Service } from '../../../../src/features/compose/core/plan/project.ts'
import { planRollout } from '../../../../src/features/compose/core/plan/rollout.ts'
import { fc } from '../../../seed.ts'
import { planOf } from './plans.ts'

const ids = ['h2', 'h1', 'h3']
const placed = (
  service: string,
  node: string,
  more: Partial<ServicePlacement> = {},
): ServicePlacement => ({
  service,
  node,
  nodeName: node,
  state: 'running',
  own: false,
  agentDown: false,
  hasData: false,
  rank: 0,
  isJoint: false,
  ...more,
})
const constrained = (...constraints: string[]): Service => ({
  deploy: { placement: { constraints } },
})

test('a service goes where its file places it, else where it belongs, else to this host', () => {
  const shared = { volumes: [{ type: 'volume', source: 'files', target: '/files' }] }
  const services: Record<string, Service> = {
    fresh: {},
    settled: {},
    namesake: {},
    pinned: { ...constrained('node.hostname == H3'), ...shared },
    sharing: shared,
    inside: { network_mode: 'service:sharing' },
    banned: constrained('node.hostname != h2'),
    nowhere: constrained('node.hostname == h9'),
    everywhere: { deploy: { mode: 'global' } },
    spread: { deploy: { replicas: 3, placement: { max_replicas_per_node: 2 } } },
    replaced: {},
    moved: {},
  }
  const placements = [
    ...['settled', 'pinned', 'moved'].map((name) => placed(name, 'h1')),
    placed('namesake', 'h1', { state: 'plain' }),
    placed('banned', 'h2'),
    placed('spread', 'h3'),
    placed('replaced', 'h1', { hasData: true, rank: 1 }),
    placed('replaced', 'h3', { hasData: true, rank: 2 }),
  ]
  const nodes = ids.map((id) => ({ id, names: [id] }))
  const facts = { nodes, placements, wanted: new Map([['moved', ['h3']]]) }
  assert.deepEqual(
    Object.fromEntries(assignHosts(planOf(services).project, Object.keys(services), facts)),
    {
      fresh: ['h2'],
      settled: ['h1'],
      namesake: ['h2'],
      pinned: ['h3'],
      sharing: ['h3'],
      inside: ['h3'],

      banned: ['h1'],
      nowhere: [],
      everywhere: ids,
      spread: ['h3', 'h2'],
      replaced: ['h3'],
      moved: ['h3'],
    },
  )
})

test('each copy starts once, after its dependencies, and never while another running copy is updated', () => {
  const drawnService = fc.record({
    nodes: fc.subarray(ids, { minLength: 1 }),
    running: fc.subarray(ids),
    needs: fc.array(fc.tuple(fc.nat(), fc.constantFrom('service_started', 'service_healthy'))),
  })
  fc.assert(
    fc.property(fc.array(drawnService, { maxLength: 8 }), (drawn) => {
      const services = drawn.map(({ needs }, at): [string, Service] => [
        `s${at}`,
        {
          depends_on: Object.fromEntries(
            (at > 0 ? needs : []).map(([other, condition]) => [`s${other % at}`, { condition }]),
          ),
        },
      ])
      const { project } = planOf(Object.fromEntries(services))
      const assignment = new Map(drawn.map(({ nodes }, at) => [`s${at}`, nodes]))
      const running = drawn.flatMap((each, at) =>
        each.running.map((node) => ({ node, service: `s${at}` })),
      )
      const started = new Set<string>()
      const awaited = new Set<string>()
      for (const round of planRollout(project, assignment, running)) {
        const units = round.flatMap(({ node, services }) =>
          services.map((service) => ({ node, service })),
        )
        assert.equal(new Set(round.map(({ node }) => node)).size, round.length)
        for (const { node, services, waitsFor } of round) {
          awaited.clear()
          for (const each of waitsFor) awaited.add(`${each.service} ${each.node}`)
          assert.ok(awaited.values().every((each) => started.has(each)))
          for (const service of services) {
            for (const [other, { condition }] of dependenciesOf(project, service))
              for (const there of assignment.get(other) ?? []) {
                const isInStep = there === node && services.includes(other)
                assert.ok(
                  isInStep ||
                    (condition === 'service_healthy' ? awaited : started).has(`${other} ${there}`),
                )
              }
            if (!running.some((each) => each.node === node && each.service === service)) continue
            assert.equal(units.filter((each) => each.service === service).length, 1)
            const isFirst = ![...started].some((each) => each.startsWith(`${service} `))
            assert.ok(isFirst || waitsFor.some((each) => each.service === service))
          }
        }
        for (const { node, service } of units) {
          assert.ok(!started.has(`${service} ${node}`))
          started.add(`${service} ${node}`)
        }
      }
      assert.equal(started.size, drawn.flatMap(({ nodes }) => nodes).length)
    }),
  )
})
