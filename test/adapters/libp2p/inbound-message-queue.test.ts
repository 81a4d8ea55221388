/** Tests that a burst of entries is read in order, with pauses, and in bounded memory. */

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect, createServer } from 'node:net'
import { test } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { InboundMessageQueue } from '../../../src/adapters/libp2p/inbound-message-queue.ts'
import type { NodeId } from '../../../src/core/records/record.ts'
import { decodeSyncMessage, encodeSyncMessage, splitDeltaMessage } from '../../../src/wire/codec.ts'
import { makeRecord, nodesInIdOrder } from '../../core/fixtures.ts'
import { ManualClock } from '../../runtime/manual-clock.ts'

const clock = new ManualClock()

function readAtOnce(count: number, bytes: number): number[] {
  const inbox = new InboundMessageQueue(clock)
  const read: number[] = []
  for (let at = 0; at < count; at += 1)
    inbox.pushGossip('peer' as NodeId, bytes, () => read.push(at))
  return read
}

test('a burst is read in order, a little in each turn of the event loop', async () => {
  const read = readAtOnce(5, 100)
  assert.deepEqual(read, [0, 1])
  await nextTurn()
  assert.deepEqual(read, [0, 1, 2, 3])
  await nextTurn()
  assert.deepEqual(read, [0, 1, 2, 3, 4])
})

test('more is read after a long turn, so that other work cannot starve the peers', async () => {
  const read = readAtOnce(100, 100)
  for (let turn = 0; turn < 2; turn += 1) {
    clock.advance(200)
    await nextTurn()
  }
  assert.equal(read.length, 52)
})

test('clients that connect during a long turn are accepted before the next one', async () => {
  const path = `\0starling-inbox-${process.pid}`
  const readAtAccept: number[] = []
  await using server = createServer((socket) => {
    readAtAccept.push(read.length)
    socket.end()
  })
  await once(server.listen(path), 'listening')
  const read = readAtOnce(100, 100)
  const clients = Array.from({ length: 10 }, () => connect(path).resume())
  clock.advance(200)
  await Promise.all(clients.map((client) => once(client, 'close')))
  assert.deepEqual(readAtAccept, Array(10).fill(2))
})

test('less than 8 MiB wait', () => {
  assert.equal(readAtOnce(20, 2 ** 20).length, 13)
})

test('only the last part of a delta asks for entries and ends the comparison', () => {
  const carried = nodesInIdOrder(5).map((node) => ({
    entry: node.signer(makeRecord(node)),
    remainMs: Number.POSITIVE_INFINITY,
  }))
  const delta = { type: 'delta', carried, want: ['x'], last: true, isSponsored: true } as const
  const parts = [
    { ...delta, carried: carried.slice(0, 4), want: [], last: false },
    { ...delta, carried: carried.slice(4) },
  ]
  assert.deepEqual(splitDeltaMessage(encodeSyncMessage(delta), 4), parts.map(encodeSyncMessage))
  const [scrap] = splitDeltaMessage(encodeSyncMessage(delta).subarray(0, 100), 4)
  assert.equal(scrap && decodeSyncMessage(scrap).ok, false)
})
