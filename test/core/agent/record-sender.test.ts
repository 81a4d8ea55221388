/** Tests that each change of a record says which peer it came from, also if it takes effect long after its message. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { FeatureStateMachineFactory } from '../../../src/core/agent/feature-state-machine.ts'
import { earliestValidTimestampMs } from '../../../src/core/claims/prefix-ownership.ts'
import type { NodeId } from '../../../src/core/records/record.ts'
import type { RecordChange } from '../../../src/core/records/record-map.ts'
import { makeClaim, makeRecord, makeTombstone, testNode } from '../fixtures.ts'
import { TestCluster } from './harness.ts'

const minute = 60_000
const stranger = testNode(300)

/** Starts two hosts. The first has a feature that remembers each change. */
function startObserving() {
  const changes: RecordChange[] = []
  const observer: FeatureStateMachineFactory = () => ({
    view: {},
    handle() {},
    handleRecordChange: (change) => void changes.push(change),
    handleTopologyChange() {},
    flush() {},
  })
  const cluster = new TestCluster()
  const host = cluster.startHost(testNode(1), { stateMachines: [observer] })
  const peer = cluster.startHost(testNode(2), { hasSeeds: true })
  cluster.connectAll()
  cluster.advance(5_000)
  const lastChangeOf = (node: NodeId) => changes.findLast((change) => change.node === node)
  return { cluster, host, peer, lastChangeOf }
}

test('a record names the peer that sent it and the channel, and our own record names none', () => {
  const { cluster, host, peer, lastChangeOf } = startObserving()
  const record = makeRecord(stranger)
  host.receiveGossip(stranger.signer(record), peer.node.id)
  cluster.settle()
  assert.deepEqual(lastChangeOf(stranger.id)?.sender, { peer: peer.node.id, channel: 'gossip' })

  const entry = stranger.signer({ ...record, version: { incarnation: 2, seqno: 1 } })
  const carried = [{ entry, remainMs: Number.POSITIVE_INFINITY }]
  const message = { type: 'delta', carried, want: [], last: true } as const
  host.push({ type: 'sync-received', peer: peer.node.id, message })
  cluster.settle()
  assert.deepEqual(lastChangeOf(stranger.id)?.sender, {
    peer: peer.node.id,
    channel: 'anti-entropy',
  })

  const own = lastChangeOf(host.node.id)
  assert.ok(own)
  assert.equal(own.sender, undefined)
})

test('an eviction that has waited for a refutation still names the peer that sent it', () => {
  const { cluster, host, peer, lastChangeOf } = startObserving()
  const record = makeRecord(stranger, { claims: [makeClaim('172.16.40.0/22')] })
  host.receive(stranger.signer(record))
  cluster.advance(1_000)
  host.receiveGossip(peer.node.signer(makeTombstone(record, peer.node.id)), peer.node.id)
  cluster.advance(1_000)
  assert.equal(lastChangeOf(stranger.id)?.after?.body.kind, 'record', 'the eviction waits')

  cluster.advance(2 * minute)
  const change = lastChangeOf(stranger.id)
  assert.equal(change?.after?.body.kind, 'tombstone')
  assert.deepEqual(change.sender, { peer: peer.node.id, channel: 'gossip' })
})

test("a contested claim names the address of the peer that sent the rival's record", () => {
  const { cluster, host, peer } = startObserving()
  cluster.advance(minute)
  const claim = makeClaim(peer.claims[0] ?? '', {
    used: true,
    confirmedAtMs: earliestValidTimestampMs + 1,
  })
  host.receiveGossip(stranger.signer(makeRecord(stranger, { claims: [claim] })), peer.node.id)
  cluster.settle()
  const [connected] = host.notes('peer-connected')
  assert.ok(connected?.address)
  assert.deepEqual(
    host.notes('claim-contested').map(({ via }) => via),
    [connected.address],
  )
})
