/** Tests what an agent accepts from others: at each limit, above it, and below it again. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { snapshotForStatus, toStatusResponse } from '../../../src/api/status-response.ts'
import { defaultNoteFormatter } from '../../../src/messages/catalogue.ts'
import {
  makeClaim,
  makeRecord,
  makeTombstone,
  type NodeFixture,
  parsePrefixOrThrow,
  testNode,
} from '../fixtures.ts'
import { TestCluster, type TestHost } from './harness.ts'

const self = testNode(1)
const others = (from: number, count: number): NodeFixture[] =>
  Array.from({ length: count }, (_, index) => testNode(from + index))

const subnet = (index: number): string => `172.${20 + (index >> 6)}.${(index & 63) * 4}.0/22`

const joined = (nodes: readonly NodeFixture[]) =>
  nodes.map((node, index) => node.signer(makeRecord(node, { claims: [makeClaim(subnet(index))] })))

const codes = (host: TestHost): string[] => host.agent.view().problems.map(({ code }) => code)

describe('known nodes', () => {
  const limits = { nodes: 16, routes: 4 }

  it('are limited to nodesMax, and the newest are left out', () => {
    const cluster = new TestCluster()
    const host = cluster.startHost(self, { limits })
    cluster.advance(1_000)
    host.receive(...joined(others(10, 15)))
    cluster.advance(1_000)
    assert.equal(host.agent.view().nodes.length, 16)
    assert.equal(host.routes.length, 15)
    assert.ok(!codes(host).includes('nodes-full'))

    const before = { routes: host.routes, writes: host.routeChanges.length, claims: host.claims }
    const strangers = others(100, 30)
    host.receive(
      ...strangers.map((node) =>
        node.signer(makeRecord(node, { claims: [makeClaim('172.31.0.0/22')] })),
      ),
    )
    cluster.advance(1_000)
    assert.deepEqual(
      { routes: host.routes, writes: host.routeChanges.length, claims: host.claims },
      before,
    )
    assert.deepEqual(
      host.notes('nodes-full').map(({ node, most }) => [node, most]),
      [[strangers[0]?.id, 16]],
    )
    // News of known nodes still arrives.
    const known = testNode(10)
    host.receive(
      known.signer(makeRecord(known, { name: 'other', version: { incarnation: 1, seqno: 2 } })),
    )
    cluster.advance(1_000)
    assert.ok(host.agent.view().nodes.some(({ record }) => record.name === 'other'))
  })

  it('have room again when one of them is gone', () => {
    const cluster = new TestCluster()
    const host = cluster.startHost(self, { limits })
    host.receive(...joined(others(10, 15)), ...joined([testNode(100)]))
    cluster.advance(1_000)
    assert.ok(codes(host).includes('nodes-full'))
    host.receive(testNode(10).signer(makeTombstone(makeRecord(testNode(10)))))
    cluster.advance(1_000)
    assert.ok(!codes(host).includes('nodes-full'))
    host.receive(...joined([testNode(100)]))
    cluster.advance(1_000)
    assert.equal(host.agent.view().nodes.length, 16)
    assert.ok(!codes(host).includes('nodes-full'))
  })

  it('that ended are remembered up to twice that number', () => {
    const cluster = new TestCluster()
    const host = cluster.startHost(self, { limits })
    host.receive(...others(10, 50).map((node) => node.signer(makeTombstone(makeRecord(node)))))
    cluster.advance(1_000)
    assert.equal(host.agent.view().tombstones, 32)
    // When a known node leaves, the agent still remembers it.
    const leaver = testNode(200)
    const record = makeRecord(leaver, { claims: [makeClaim('172.20.0.0/22')] })
    host.receive(leaver.signer(record))
    cluster.advance(1_000)
    host.receive(leaver.signer(makeTombstone(record)), leaver.signer(record))
    cluster.advance(1_000)
    assert.equal(host.agent.view().tombstones, 32)
    assert.deepEqual(host.routes, [])
  })

  it('are no longer requested in comparisons once there is no room', () => {
    const cluster = new TestCluster()
    const full = cluster.startHost(self, { limits })
    full.receive(...joined(others(10, 14)))
    const rich = cluster.startHost(testNode(2), { hasSeeds: true })
    rich.receive(...joined(others(10, 14)), ...joined(others(100, 20)))
    cluster.advance(1_000)
    cluster.connect(full, rich)
    cluster.advance(2_000)
    const asked = () =>
      full
        .effectsOfType('send')
        .reduce((sum, { message }) => sum + (message.type === 'delta' ? message.want.length : 0), 0)
    const before = asked()
    assert.equal(full.agent.view().nodes.length, 16)
    cluster.advance(60_000)
    assert.equal(asked(), before)
  })
})

describe('routes to announced prefixes', () => {
  it('are limited to routesMax, and the newest are refused until there is room', () => {
    const cluster = new TestCluster()
    const host = cluster.startHost(self, { limits: { routes: 4 } })
    const extras = (count: number, seqno: number) => {
      const node = testNode(10)
      const prefixes = Array.from({ length: count }, (_, at) =>
        parsePrefixOrThrow(`10.50.${at}.0/24`),
      )
      return node.signer(makeRecord(node, { extras: prefixes, version: { incarnation: 1, seqno } }))
    }
    host.receive(extras(4, 1))
    cluster.advance(1_000)
    assert.equal(host.routes.length, 4)
    assert.ok(!codes(host).includes('routes-full'))
    const before = host.routes
    host.receive(extras(9, 2))
    cluster.advance(1_000)
    assert.deepEqual(host.routes, before)
    const refused = host.agent.view().routes.filter(({ refusal }) => refusal === 'no-room')
    assert.equal(refused.length, 5)
    assert.deepEqual(
      host.notes('routes-full').map(({ most, leftOut }) => [most, leftOut]),
      [[4, 5]],
    )
    assert.ok(codes(host).includes('routes-full') && !codes(host).includes('route-refused'))
    // Subnets do not count as announced prefixes.
    host.receive(...joined([testNode(11)]))
    cluster.advance(1_000)
    assert.equal(host.routes.length, 5)
    host.receive(extras(3, 3), extras(4, 4))
    cluster.advance(1_000)
    assert.equal(host.routes.length, 5)
    assert.ok(!codes(host).includes('routes-full'))
  })
})

describe('overlapping announcements', () => {
  const [lowest, ...others] = Array.from({ length: 11 }, (_, at) => testNode(10 + at)).sort(
    (a, b) => (a.id < b.id ? -1 : 1),
  )
  const announce = (node: typeof lowest, prefixes: readonly string[], seqno = 1) => {
    assert.ok(node)
    const extras = prefixes.map(parsePrefixOrThrow)
    return node.signer(makeRecord(node, { extras, version: { incarnation: 1, seqno } }))
  }
  const startAmongInnerPrefixes = () => {
    const cluster = new TestCluster()
    const host = cluster.startHost(self)
    for (const [index, node] of others.entries())
      host.receive(
        announce(
          node,
          Array.from({ length: 64 }, (_, at) => `10.50.${index}.${at}/32`),
        ),
      )
    cluster.advance(10_000)
    assert.equal(host.routes.length, 640)
    return { cluster, host }
  }

  it('change the routes inside them in batches, and the agent is not converged before the last', () => {
    const { cluster, host } = startAmongInnerPrefixes()
    host.receive(announce(lowest, ['10.50.0.0/16']))
    cluster.advance(1)
    assert.ok(host.routes.length > 1 && host.routes.length < 640)
    assert.equal(host.agent.view().convergence.kernelEqual, false)
    cluster.advance(1_000)
    assert.equal(host.routes.length, 1)
    assert.equal(host.agent.view().convergence.kernelEqual, true)
  })

  it('leave no route behind if they are withdrawn between two batches', () => {
    const { cluster, host } = startAmongInnerPrefixes()
    host.receive(announce(lowest, ['10.50.0.0/16']))
    cluster.advance(2)
    host.receive(announce(lowest, [], 2))
    cluster.advance(1_000)
    assert.equal(host.routes.length, 640)
    assert.ok(!codes(host).includes('route-refused'))
  })

  it('are all counted if they are refused, but only 256 are problems', async () => {
    const { cluster, host } = startAmongInnerPrefixes()
    host.receive(announce(lowest, ['10.50.0.0/16']))
    cluster.advance(1_000)
    const view = host.agent.view()
    const status = toStatusResponse(
      await snapshotForStatus(view),
      0,
      new Map(),
      defaultNoteFormatter,
    )
    assert.equal(status.routes.refused, 640)
    assert.equal(view.routes.filter(({ state }) => state === 'refused').length, 640)
    assert.equal(status.problems.filter(({ code }) => code === 'route-refused').length, 256)
    assert.equal(host.notes('route-refused').length, 256)
  })
})
