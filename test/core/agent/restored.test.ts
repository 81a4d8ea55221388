/** Tests how a starting agent compares the ports of its bridge with its leases. */

import assert from 'node:assert/strict'
import { it } from 'node:test'
import type { StoredState } from '../../../src/core/effect.ts'
import { poolOf, testNode } from '../fixtures.ts'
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
function filled(): { table: TestCluster; host: TestHost; copy: StoredState } {
  const cluster = new TestCluster()
  const host = cluster.running(testNode(1), { pools: [poolOf('172.16.0.0/24', 29)] })
  cluster.pass(3_000)
  const copy = host.stored
  for (const id of 'abcde') allocate(host, id)
  cluster.pass(100)
  const leases = host.agent.view().ipam.leases()
  host.kernel.attach(
    'starling0',
    leases.map(({ address }) => address),
  )
  return { table: cluster, host, copy }
}

function answerTo(host: TestHost, id: number): string | undefined {
  const reply = host.replies.get(id)
  return reply?.ok ? 'granted' : reply?.code
}

it('a start asks once if ports and leases agree', () => {
  const { table, host } = filled()
  const id = allocate(host.restart(), 'a')
  table.settle()
  assert.equal(answerTo(host, id), 'granted')
  assert.deepEqual(
    host.of('scan-bridge').map(({ questions }) => questions.length),
    [5],
  )
  assert.deepEqual(host.notes('leases-sought'), [])
})

it('a request waits for the search, and gets no address that a restored copy has forgotten', () => {
  const { table, host, copy } = filled()
  host.stored = copy
  host.kernelIsSlow = true
  const id = allocate(host.restart(), 'f')
  table.pass(15_000)
  assert.equal(answerTo(host, id), undefined)
  host.kernelIsSlow = false
  table.settle()
  assert.equal(answerTo(host, id), 'exhausted')
})

it('a search that fails grants nothing, and is repeated', () => {
  const { table, host, copy } = filled()
  host.stored = copy
  host.failing.add('neighbours')
  const id = allocate(host.restart(), 'f')
  table.pass(30_000)
  assert.equal(answerTo(host, id), 'no-subnet')
  assert.equal(host.problems('leases-sought').length, 1)
  assert.equal(host.agent.view().convergence.converged, false)
  host.failing.clear()
  table.pass(10_000)
  assert.equal(host.agent.view().ipam.leases().length, 5)
  assert.deepEqual(host.agent.view().problems, [])
})
