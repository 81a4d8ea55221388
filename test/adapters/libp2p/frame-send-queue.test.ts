/** Tests what a full queue of frames drops. */

import assert from 'node:assert/strict'
import { it } from 'node:test'
import { FrameSendQueue } from '../../../src/adapters/libp2p/frame-send-queue.ts'

it('after a dropped delta it takes no other, because the last one says that the peer has them all', () => {
  const outbox = new FrameSendQueue(assert.fail)
  let taken = 0
  while (outbox.pushDelta(new Uint8Array(50_000))) taken += 1
  assert.equal(taken, 20)
  assert.equal(outbox.pushDelta(new Uint8Array(10)), false)
  assert.ok(outbox.pushHeartbeat({ isPing: true, digest: '0'.repeat(16) }))
})
