/** Compares what an agent sends and does, in order, with stored transcripts. */

import { join } from 'node:path'
import { describe, it } from 'node:test'
import {
  makeClaim,
  makeRecord,
  type NodeFixture,
  nodesInIdOrder,
  parseAddressOrThrow,
  parsePrefixOrThrow,
  testNode,
} from '../fixtures.ts'
import { TestCluster } from './harness.ts'
import { formatTranscript } from './transcript.ts'

const transcripts = join(import.meta.dirname, '../../transcripts')
const [a, b, c] = nodesInIdOrder(3) as [NodeFixture, NodeFixture, NodeFixture]
const names = new Map([
  [a.id, 'node-a'],
  [b.id, 'node-b'],
  [c.id, 'node-c'],
  [testNode(999).id, 'somebody'],
])
const asText = { serializers: [(value: unknown) => String(value)] }

describe('the transcript', () => {
  // After an intended change, run: npm test -- --test-update-snapshots test/core/agent/transcript.test.ts
  it('of a cold start into a cluster of one', (t) => {
    const cluster = new TestCluster()
    const member = cluster.startHost(b, { name: 'node-b' })
    cluster.advance(10_000)
    const startedAt = cluster.now
    const host = cluster.addHost(a, { hasSeeds: true })
    host.kernel.putRoute({
      prefix: parsePrefixOrThrow('172.16.200.0/22'),
      metric: 0,
      target: { type: 'via', nextHop: parseAddressOrThrow('10.0.9.9'), ifindex: 2 },
      owned: true,
    })
    host.start()
    cluster.advance(50)
    cluster.connect(host, member)
    cluster.advance(150)
    host.receive(c.signer(makeRecord(c, { name: 'node-c', claims: [makeClaim('172.16.8.0/22')] })))
    cluster.advance(1_300)
    t.assert.fileSnapshot(
      formatTranscript(host.steps, names, startedAt),
      join(transcripts, 'cold-start.txt'),
      asText,
    )
  })
})
