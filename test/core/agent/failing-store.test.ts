/** Tests what an agent does when it cannot write to its disk. */

import assert from 'node:assert/strict'
import { it } from 'node:test'
import { makeLeaseRequest } from '../addresses/allocator-fixture.ts'
import { type NodeFixture, nodesInIdOrder, parsePrefixOrThrow } from '../fixtures.ts'
import { TestCluster } from './harness.ts'

const [a, b, c] = nodesInIdOrder(3) as [NodeFixture, NodeFixture, NodeFixture]
const report = { code: 'store-unwritable', subject: 'known nodes', reason: 'EMFILE' } as const

it('writes the known nodes again until that works, even without a change', () => {
  const cluster = new TestCluster()
  const host = cluster.startHost(a)
  cluster.advance(10_000)
  const writes = () => host.effectsOfType('persist-known').length
  const before = writes()
  host.push({ type: 'problem-reported', report: { ...report, active: true } })
  cluster.advance(6_000)
  assert.equal(writes(), before + 1)
  host.push({ type: 'problem-reported', report: { ...report, active: true } })
  cluster.advance(6_000)
  assert.equal(writes(), before + 2)
  host.push({ type: 'problem-reported', report: { ...report, reason: '', active: false } })
  cluster.advance(60_000)
  assert.equal(writes(), before + 2)
  assert.deepEqual(
    host.agent.view().problems.filter(({ code }) => code === 'store-unwritable'),
    [],
  )
})

for (const state of ['hung', 'full'] as const) {
  it(`routes, announces and refutes with a disk that is ${state}, and grants nothing`, () => {
    const cluster = new TestCluster()
    const host = cluster.startHost(a)
    const other = cluster.startHost(b)
    cluster.connectAll()
    cluster.advance(10_000)
    host.diskState = state
    const late = cluster.startHost(c, { hasSeeds: true })
    cluster.connectAll()
    cluster.advance(10_000)
    assert.equal(host.routes.length, 2)
    const announce = host.command({
      type: 'announce',
      prefix: parsePrefixOrThrow('10.1.0.0/16'),
    })
    const allocate = host.command({ type: 'allocate', request: makeLeaseRequest('c1', {}) })
    other.command({ type: 'evict', node: a.name })
    cluster.advance(90_000)
    assert.ok(host.replies.has(announce))
    assert.equal(host.replies.get(allocate)?.ok, false)
    for (const each of [other, late]) {
      assert.ok(each.routes.includes(`${host.claims[0]} via ${a.nextHop.text}`))
      assert.ok(each.routes.includes(`10.1.0.0/16 via ${a.nextHop.text}`))
    }
    const isReported = () =>
      host.agent.view().problems.some(({ code }) => code === 'store-unwritable')
    assert.ok(isReported())
    host.diskState = 'well'
    cluster.advance(10_000)
    assert.ok(!isReported())
    assert.ok(host.stored.own.announced.some(({ text }) => text === '10.1.0.0/16'))
  })
}

for (const state of ['hung', 'full'] as const) {
  it(`answers commands after a start on a disk that is ${state}, and publishes nothing until that is over`, () => {
    const cluster = new TestCluster()
    const host = cluster.startHost(a)
    const other = cluster.startHost(b)
    cluster.connectAll()
    cluster.advance(10_000)
    host.diskState = state
    host.restart({ hasSeeds: true })
    cluster.connectAll()
    cluster.advance(5_000)
    assert.equal(host.routes.length, 1)
    const published = host.effectsOfType('publish').length
    const id = host.command({ type: 'announce', prefix: parsePrefixOrThrow('10.1.0.0/16') })
    cluster.advance(3_000)
    const reply = host.replies.get(id)
    assert.equal(reply?.ok === false && reply.code, 'unwritable')
    assert.equal(host.effectsOfType('publish').length, published)
    host.diskState = 'well'
    cluster.advance(10_000)
    assert.ok(other.routes.includes(`10.1.0.0/16 via ${a.nextHop.text}`))
  })
}
