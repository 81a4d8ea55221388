/**
 * Replaces `starling-monitor nftables` on platforms without it, with the same protocol. A receive overrun aborts the
 * process.
 */

import { writeSync } from 'node:fs'
import { RawNetlinkSocket } from 'netlink/dist/raw.js'
import { MessageWriter } from './message.ts'
import { bareMessage } from './monitor-sieve.ts'
import { messageFlag, messageType, protocolNetfilter } from './rtnetlink.ts'

const groupNftables = 7

// Ctrl-C in a terminal reaches all processes. This one must run until the agent ends.
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) process.on(signal, () => undefined)

const socket = new RawNetlinkSocket(protocolNetfilter, {
  messagePeeking: false,
  msgBufferSize: 8_192,
  recvBufferSize: 0,
  sendBufferSize: 0,
})
socket.addMembership(groupNftables)
socket.on('message', (data) => {
  const isAcknowledgement = data.readUInt16LE(4) === messageType.error
  const bytes = isAcknowledgement ? bareMessage(messageType.done, {}) : data
  for (let done = 0; done < bytes.length; ) done += writeSync(1, bytes, done)
})

// The kernel's acknowledgement arrives after all earlier notifications.
const request = new MessageWriter(16)
request.begin(messageType.noop, messageFlag.ack)
process.stdin.on('data', (order: Buffer) => {
  socket.setRecvBufferSize(order.readUInt32LE())
  socket.send(request.bytes)
})
process.stdin.on('close', () => process.exit(0))
