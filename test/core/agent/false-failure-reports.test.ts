/** Tests what a node does when others report a node as gone whose messages it still receives. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { defaultTiming } from '../../../src/core/vocabulary/config.ts'
import { makeClaim, makeRecord, type NodeFixture, nodesInIdOrder } from '../fixtures.ts'
import { TestCluster, type TestHost } from './harness.ts'

const [a, b, c, d] = nodesInIdOrder(4) as [NodeFixture, NodeFixture, NodeFixture, NodeFixture]
const address = b.nextHop.text
const route = `172.16.8.0/22 via ${address}`

/** Creates a host that was connected to b, which two others report as missing. */
function reported({
  since,
}: {
  since: 'heard' | 'overdue' | 'closed' | 'silent'
}): [TestCluster, TestHost] {
  const cluster = new TestCluster()
  const host = cluster.startHost(a)
  cluster.advance(3_000)
  host.push({ type: 'peer-connected', peer: b.id, address })
  host.receive(b.signer(makeRecord(b, { claims: [makeClaim('172.16.8.0/22')] })))
  cluster.advance(defaultTiming.watchMs * 2)
  assert.deepEqual(host.routes, [route])
  if (since === 'heard') host.push({ type: 'digest-received', peer: b.id, root: '0'.repeat(16) })
  if (since === 'overdue') host.push({ type: 'peer-overdue', peer: b.id })
  if (since === 'closed') host.push({ type: 'peer-disconnected', peer: b.id })
  const observed = [{ node: b.id, incarnation: 1, observer: 1, state: 'host-down' }] as const
  for (const watcher of [c, d]) host.receive(watcher.signer(makeRecord(watcher, { observed })))
  cluster.settle()
  return [cluster, host]
}

describe('a node that others miss', () => {
  it('keeps its routes if it was just heard, and loses them if it stays silent', () => {
    const [cluster, host] = reported({ since: 'heard' })
    assert.deepEqual(host.routes, [route])
    cluster.advance(defaultTiming.watchMs)
    assert.deepEqual(host.routes, [route])
    cluster.advance(defaultTiming.watchMs)
    assert.deepEqual(host.routes, ['172.16.8.0/22'])
  })

  it('keeps them if it refutes that meanwhile', () => {
    const [cluster, host] = reported({ since: 'heard' })
    const version = { incarnation: 2, seqno: 1 }
    host.receive(b.signer(makeRecord(b, { version, claims: [makeClaim('172.16.8.0/22')] })))
    cluster.advance(10_000)
    assert.deepEqual(host.routes, [route])
    assert.deepEqual(host.notes('node-down'), [])
  })

  for (const since of ['silent', 'overdue', 'closed'] as const) {
    it(`loses them at once if it is ${since}`, () => {
      const [, host] = reported({ since })
      assert.deepEqual(host.routes, ['172.16.8.0/22'])
    })
  }
})
