/** Tests that a node which does not converge names a problem after two minutes. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { makeRecord, type NodeFixture, nodesInIdOrder } from '../fixtures.ts'
import { TestCluster, type TestHost } from './harness.ts'

const [a, b, c] = nodesInIdOrder(3) as [NodeFixture, NodeFixture, NodeFixture]

function startPair(): [TestCluster, TestHost, TestHost] {
  const cluster = new TestCluster()
  const first = cluster.startHost(a)
  const second = cluster.startHost(b, { hasSeeds: true })
  cluster.connectAll()
  cluster.advance(10_000)
  assert.ok(first.agent.view().convergence.converged)
  return [cluster, first, second]
}

test('a peer whose records keep differing is named, until they agree', () => {
  const [cluster, first, second] = startPair()
  first.shouldDropEvent = (event) =>
    event.type === 'gossip-received' ||
    (event.type === 'sync-received' && event.message.type === 'delta')
  second.receive(c.signer(makeRecord(c)))
  cluster.advance(100_000)
  assert.deepEqual(first.problems('records-differ'), [])
  cluster.advance(50_000)
  const nodes = [second.agent.view().name]
  assert.deepEqual(first.problems('records-differ'), [{ code: 'records-differ', nodes }])
  first.shouldDropEvent = () => false
  cluster.advance(20_000)
  assert.deepEqual(first.problems('records-differ'), [])
})

test('a kernel that never answers is named, although nothing has failed', () => {
  const cluster = new TestCluster()
  const host = cluster.addHost(a)
  host.shouldDropEvent = (event) => event.type === 'reconciled'
  host.start()
  cluster.advance(100_000)
  assert.deepEqual(host.agent.view().problems, [])
  cluster.advance(50_000)
  assert.deepEqual(host.agent.view().problems, [{ code: 'not-converged', lacks: 'kernel' }])
})

test('nodes stay converged while they withdraw their reports about a node that is back', () => {
  const cluster = new TestCluster()
  const hosts = [a, b, c].map((node) => cluster.startHost(node, { hasSeeds: node !== a }))
  const [first, second] = hosts as [TestHost, TestHost]
  const reportCount = () => first.agent.view().nodes.flatMap(({ record }) => record.observed).length
  const areAllConverged = () => hosts.every(({ agent }) => agent.view().convergence.converged)
  cluster.connectAll()
  cluster.advance(20_000)
  second.kill()
  cluster.advance(10_000)
  second.restart()
  cluster.connectAll()
  cluster.advance(3_000)
  assert.equal(reportCount(), 2)
  for (let ms = 0; ms < 20_000; ms += 50) {
    assert.ok(areAllConverged(), `after ${ms} ms`)
    cluster.advance(50)
  }
  assert.equal(reportCount(), 0)
})
