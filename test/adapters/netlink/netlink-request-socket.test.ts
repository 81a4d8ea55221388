/** Tests failed exchanges with the kernel. They only read, so they need no namespace. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { encodeLinkQuery } from '../../../src/adapters/netlink/link-message.ts'
import { MessageWriter } from '../../../src/adapters/netlink/message-writer.ts'
import {
  type NetlinkRequestBatch,
  NetlinkRequestSocket,
} from '../../../src/adapters/netlink/netlink-request-socket.ts'

function dump(
  socket: NetlinkRequestSocket,
  onResponse: NetlinkRequestBatch['onResponse'],
): Promise<void> {
  const writer = new MessageWriter(64)
  const seq = socket.reserveSequenceNumbers(1)
  writer.seq = seq
  encodeLinkQuery(writer)
  return socket.exchange({ bytes: writer.bytes, firstSeq: seq, lastSeq: seq, onResponse })
}

/** The kernel never answers NOOP messages. */
function ask(socket: NetlinkRequestSocket): Promise<void> {
  const writer = new MessageWriter(64)
  const seq = socket.reserveSequenceNumbers(1)
  writer.seq = seq
  writer.begin(1)
  return socket.exchange({
    bytes: writer.bytes,
    firstSeq: seq,
    lastSeq: seq,
    onResponse: () => undefined,
  })
}

test('a missing answer is a failure, and the next exchange works on the same port', async () => {
  const socket = new NetlinkRequestSocket(32_768, { timeoutMs: 20 })
  const { portId } = socket
  await assert.rejects(ask(socket), { code: 'ETIMEDOUT' })
  let links = 0
  await dump(socket, () => {
    links += 1
  })
  assert.ok(links > 1)
  assert.equal(socket.portId, portId)
  await socket.close()
})

test('a visitor that throws fails only its own exchange', async () => {
  const socket = new NetlinkRequestSocket(32_768)
  const failing = dump(socket, () => {
    throw new Error('unreadable')
  })
  let links = 0
  const next = dump(socket, () => {
    links += 1
  })
  await assert.rejects(failing, /unreadable/)
  await next
  assert.ok(links > 1)
  await socket.close()
})

test('an answer longer than the buffer is a failure', async () => {
  const socket = new NetlinkRequestSocket(64)
  await assert.rejects(
    dump(socket, () => undefined),
    { code: 'EMSGSIZE' },
  )
  await socket.close()
})

test('exchanges in progress when the socket closes are cancelled, and so are later ones', async () => {
  const socket = new NetlinkRequestSocket(32_768)
  const first = ask(socket)
  const second = ask(socket)
  const closed = socket.close()
  await assert.rejects(first, { code: 'ECANCELED' })
  await assert.rejects(second, { code: 'ECANCELED' })
  await closed
  await assert.rejects(ask(socket), { code: 'ECANCELED' })
  await socket.close()
})
