/** Tests that a burst of entries is read in order, with pauses, and in bounded memory. */

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect, createServer, type ListenOptions } from 'node:net'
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
  clock.advance(200)
  await nextTurn()
  assert.equal(read.length, 52)
})

const unixSocket = { path: `\0starling-inbox-${process.pid}` }

/** Connects clients during a long turn, and returns how many messages had been read when each was accepted. */
async function readAtEachAccept(
  listenOn: ListenOptions,
  count: number,
  { turnMs, acceptMs }: Readonly<Record<'turnMs' | 'acceptMs', number>>,
): Promise<number[]> {
  const readAtAccept: number[] = []
  await using server = createServer((socket) => {
    readAtAccept.push(read.length)
    clock.advance(acceptMs)
    socket.end()
  })
  await once(server.listen(listenOn), 'listening')
  const address = server.address()
  assert.ok(address)
  const target =
    typeof address === 'string' ? { path: address } : { host: address.address, port: address.port }
  // Start where the inbox resumes, so that the sockets are polled before its next turn.
  await nextTurn()
  const read = readAtOnce(100, 100)
  const clients = Array.from({ length: count }, () => connect(target).resume())
  clock.advance(turnMs)
  await Promise.all(clients.map((client) => once(client, 'close')))
  return readAtAccept
}

test('clients that connect during a long turn are accepted before the next one', async () => {
  assert.deepEqual(
    await readAtEachAccept(unixSocket, 10, { turnMs: 200, acceptMs: 0 }),
    Array(10).fill(2),
  )
})

test('clients that keep connecting delay the peers for no longer than that turn took', async () => {
  assert.deepEqual(
    await readAtEachAccept(unixSocket, 6, { turnMs: 150, acceptMs: 50 }),
    [2, 2, 2, 2, 2, 52],
  )
})

test('peers that connect during a long turn do not delay the next one', async () => {
  const loopback = { host: '127.0.0.1', port: 0 }
  const read = await readAtEachAccept(loopback, 10, { turnMs: 200, acceptMs: 0 })
  assert.ok(Math.max(...read) >= 52, `read: ${read}`)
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
