/** Tests leases in the whole agent: it grants addresses only from confirmed subnets, and tells other nodes. */

import assert from 'node:assert/strict'
import { it } from 'node:test'
import { formatAllocationResult, makeLeaseRequest } from '../addresses/allocator-fixture.ts'
import { testNode } from '../fixtures.ts'
import { TestCluster } from './harness.ts'

it('grants only from a confirmed subnet, marks the claim as used, and knows its leases after a crash', () => {
  const cluster = new TestCluster()
  const host = cluster.addHost(testNode(1)).start()
  const ask = () => {
    const asked = host.command({ type: 'allocate', request: makeLeaseRequest('a', {}) })
    cluster.settle()
    return formatAllocationResult(host.replies.get(asked))
  }
  assert.equal(ask(), 'no-subnet')
  cluster.advance(5_000)
  assert.equal(host.agent.view().own.claims[0]?.used, false)
  const granted = ask()
  assert.match(granted, /^172[.]16[.]/)
  cluster.advance(100)
  assert.equal(host.effectsOfType('publish').at(-1)?.entry.body.kind, 'record')
  assert.equal(host.agent.view().own.claims[0]?.used, true)
  host.restart()
  cluster.advance(5_000)
  assert.equal(ask(), granted)
  assert.equal(host.effectsOfType('persist-leases').length, 1, 'nothing is written twice')
})
