/** Tests how a starting agent compares the ports of its bridge with its leases. */

import assert from 'node:assert/strict'
import { it } from 'node:test'
import type { StoredState } from '../../../src/core/vocabulary/effect.ts'
import { makePool, testNode } from '../fixtures.ts'
import { TestCluster, type TestHost } from './harness.ts'

function allocate(host: TestHost, id: string): number {
  const attachment = { door: 'manual', network: '', id, ifname: '' } as const
  const witness = { bootId: '', path: '', inode: '' }
  return host.command({
    type: 'allocate',
    request: { attachment, name: '', addresses: [], families: 'served', witness, mac: '' },
  })
}

/** Returns a host whose containers have all five addresses, and a copy of its state from before they started. */
function filled(): { cluster: TestCluster; host: TestHost; copy: StoredState } {
  const cluster = new TestCluster()
  const host = cluster.startHost(testNode(1), { pools: [makePool('172.16.0.0/24', 29)] })
  cluster.advance(3_000)
  const copy = host.stored
  for (const id of 'abcde') allocate(host, id)
  cluster.advance(100)
  const leases = host.agent.view().ipam.leases()
  host.kernel.attachContainers(
    'starling0',
    leases.map(({ address }) => address),
  )
  return { cluster, host, copy }
}

function answerTo(host: TestHost, id: number): string | undefined {
  const reply = host.replies.get(id)
  return reply?.ok ? 'granted' : reply?.code
}

it('a start asks once if ports and leases agree', () => {
  const { cluster, host } = filled()
  const id = allocate(host.restart(), 'a')
  cluster.settle()
  assert.equal(answerTo(host, id), 'granted')
  assert.deepEqual(
    host.effectsOfType('scan-bridge').map(({ questions }) => questions.length),
    [5],
  )
  assert.deepEqual(host.notes('leases-sought'), [])
})

it('a request waits for the search, and gets no address that a restored copy has forgotten', () => {
  const { cluster, host, copy } = filled()
  host.stored = copy
  host.isKernelStalled = true
  const id = allocate(host.restart(), 'f')
  cluster.advance(15_000)
  assert.equal(answerTo(host, id), undefined)
  host.isKernelStalled = false
  cluster.settle()
  assert.equal(answerTo(host, id), 'exhausted')
})

it('a search that fails grants nothing, and is repeated', () => {
  const { cluster, host, copy } = filled()
  host.stored = copy
  host.failingAdapters.add('neighbours')
  const id = allocate(host.restart(), 'f')
  cluster.advance(30_000)
  assert.equal(answerTo(host, id), 'no-subnet')
  assert.equal(host.problems('leases-sought').length, 1)
  assert.equal(host.agent.view().convergence.converged, false)
  host.failingAdapters.clear()
  cluster.advance(10_000)
  assert.equal(host.agent.view().ipam.leases().length, 5)
  assert.deepEqual(host.agent.view().problems, [])
})
