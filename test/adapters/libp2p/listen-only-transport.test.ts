/** Tests that a listener only asks, and never sends anything that others could believe or wait for. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { createListenOnlyTransport } from '../../../src/adapters/libp2p/listen-only-transport.ts'
import type { SyncMessage } from '../../../src/core/vocabulary/sync-message.ts'
import type { Transport, TransportEvent } from '../../../src/ports/transport.ts'
import { makeRecord, testNode } from '../../core/fixtures.ts'

const self = testNode(1)
const other = testNode(2)
const own = self.signer(makeRecord(self))
const root = '0123456789abcdef'

function listening() {
  const sent: string[] = []
  const received: TransportEvent[] = []
  let deliver: (event: TransportEvent) => void = () => undefined
  const inner: Transport = {
    start: async (to) => {
      deliver = to
    },
    setOnline: () => undefined,
    publish: () => sent.push('publish'),
    reportVerdict: () => sent.push('judge'),
    send: (_peer, message) => sent.push(JSON.stringify(message)),
    setDigest: () => sent.push('digest'),
    setWantedPeers: () => sent.push('connect'),
    setDiscoveredHosts: () => sent.push('seek'),
    probe: () => sent.push('probe'),
    dialBack: () => sent.push('dial back'),
    disconnect: () => sent.push('disconnect'),
    stop: async () => {
      sent.push('stop')
    },
  }
  const transport = createListenOnlyTransport(inner, self.id)
  void transport.start((event) => received.push(event))
  const send = (message: SyncMessage) => deliver({ type: 'sync-received', peer: other.id, message })
  return { transport, sent, received, send }
}

describe('a transport that only listens', () => {
  it('sends questions that nobody takes for its own digest, and no answers', () => {
    const { transport, sent } = listening()
    const carried = [{ entry: own, remainMs: Number.POSITIVE_INFINITY }]
    const messages: readonly SyncMessage[] = [
      { type: 'probe', root },
      { type: 'match', root },
      { type: 'buckets', root, buckets: [] },
      { type: 'delta', carried, want: [], last: true },
      { type: 'clock', wallMs: 1 },
      { type: 'papers', credentials: [] },
    ]
    for (const message of messages) transport.send(other.id, message)
    transport.setWantedPeers([])
    transport.probe(other.id, [])
    transport.publish(other.signer(makeRecord(other)))
    assert.deepEqual(sent, ['{"type":"probe","root":"ffffffffffffffff"}'])
  })

  it('takes equal buckets for agreement, although it did not ask', () => {
    const { transport, received, send } = listening()
    transport.setDigest(root)
    send({ type: 'buckets', root, buckets: [] })
    send({ type: 'buckets', root: 'a'.repeat(16), buckets: [] })
    const types = received.map((event) => event.type === 'sync-received' && event.message.type)
    assert.deepEqual(types, ['match', 'buckets'])
  })

  it('hears nothing about itself from others, except that it was ended', () => {
    const { received, send } = listening()
    const entries = [own, other.signer(makeRecord(other))]
    const carried = entries.map((entry) => ({ entry, remainMs: 1 }))
    send({ type: 'delta', carried, want: [], last: true })
    const [event] = received
    assert.ok(event?.type === 'sync-received' && event.message.type === 'delta')
    assert.deepEqual(
      event.message.carried.map(({ entry }) => entry.body.origin),
      [other.id],
    )
  })

  it('ends with its first own record, which nobody hears', () => {
    const { transport, sent, received, send } = listening()
    transport.publish(own)
    transport.send(other.id, { type: 'probe', root })
    transport.setDigest(root)
    send({ type: 'match', root })
    assert.deepEqual([sent, received], [['stop'], []])
  })
})
