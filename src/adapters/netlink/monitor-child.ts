/**
 * The monitor process, which passes netlink notifications to the agent. This is the Node fallback for
 * native/starling-monitor.c, and speaks the same protocol.
 *
 * The netlink library aborts its process if the receive buffer overruns. The monitor therefore runs as a child
 * process, which is cheap to restart.
 */

import { writeSync } from 'node:fs'
import { RawNetlinkSocket } from 'netlink/dist/raw.js'
import { walkMessages } from './message.ts'
import { MessageWriter } from './message-writer.ts'
import { decodeNetlinkMonitorConfig } from './monitor-config.ts'
import { headerOnlyMessage, NotificationFilter } from './notification-filter.ts'
import {
  messageFlag,
  messageType,
  multicastGroup,
  netfilterSocketProtocol,
  rtnetlinkSocketProtocol,
} from './rtnetlink.ts'

const receiveBufferBytes = 4 * 1024 * 1024
/**
 * The buffer size for one notification. Only link notifications can exceed it. Truncating them is harmless, because
 * the fields we need come first.
 */
const messageBufferBytes = 4_096
/** Changes to routes that do not concern the agent are only counted. The count is reported after this delay. */
const foreignCountDelayMs = 25

const groupNftables = 7
const routeGroups = [multicastGroup.ipv4Route, multicastGroup.ipv6Route]
const otherGroups = [
  multicastGroup.link,
  multicastGroup.ipv4Address,
  multicastGroup.ipv6Address,
  multicastGroup.ipv4Rule,
  multicastGroup.ipv6Rule,
  multicastGroup.ipv4Netconf,
  multicastGroup.ipv6Netconf,
  multicastGroup.nexthop,
]

// Ignore signals: Ctrl-C reaches the whole process group, but the monitor must run until the agent exits.
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) process.on(signal, () => undefined)
process.stdin.on('close', () => process.exit(0))

const filter = new NotificationFilter()
let isForeignCountScheduled = false

if (process.argv[2] === 'nftables') followNftables()
else followRoutes()

function openSocket(
  protocol: number,
  msgBufferSize: number,
  recvBufferSize: number,
): RawNetlinkSocket {
  const options = { messagePeeking: false, msgBufferSize, recvBufferSize, sendBufferSize: 0 }
  return new RawNetlinkSocket(protocol, options)
}

function followNftables(): void {
  const socket = openSocket(netfilterSocketProtocol, 8_192, 0)
  socket.addMembership(groupNftables)
  socket.on('message', (data) => {
    const isAcknowledgement = data.readUInt16LE(4) === messageType.error
    send(isAcknowledgement ? headerOnlyMessage(messageType.done) : data)
  })
  // Whenever the agent writes to stdin, send the kernel a no-op request. Its acknowledgement arrives after all earlier
  // notifications, and so tells the agent that it has caught up.
  const request = new MessageWriter(16)
  request.begin(messageType.noop, messageFlag.ack)
  process.stdin.on('data', (config: Buffer) => {
    socket.setRecvBufferSize(config.readUInt32LE())
    socket.send(request.bytes)
  })
}

function followRoutes(): void {
  const socket = openSocket(rtnetlinkSocketProtocol, messageBufferBytes, receiveBufferBytes)
  socket.on('message', handleDatagram)
  socket.on('truncatedMessage', handleDatagram)
  for (const group of otherGroups) socket.addMembership(group)
  let readsRoutes = false
  let configBytes: Buffer = Buffer.alloc(0)
  process.stdin.on('data', (chunk: Buffer) => {
    configBytes = Buffer.concat([configBytes, chunk])
    for (
      let next = decodeNetlinkMonitorConfig(configBytes);
      next;
      next = decodeNetlinkMonitorConfig(configBytes)
    ) {
      configBytes = configBytes.subarray(next.length)
      filter.config = next.config
      if (readsRoutes !== next.config.readsRoutes) {
        readsRoutes = next.config.readsRoutes
        for (const group of routeGroups) {
          if (readsRoutes) socket.addMembership(group)
          else socket.dropMembership(group)
        }
      }
      send(headerOnlyMessage(messageType.done, { port: socket.getRecvBufferSize() }))
    }
  })
}

function handleDatagram(data: Buffer): void {
  // Catch and print errors, because the netlink library aborts the process without a message if a listener throws.
  try {
    walkMessages(data, (message) => {
      for (const bytes of filter.offer(message)) send(bytes)
    })
    if (isForeignCountScheduled || !filter.hasForeignChanges) return
    isForeignCountScheduled = true
    setTimeout(sendForeignCount, foreignCountDelayMs)
  } catch (thrown) {
    writeSync(2, `${thrown instanceof Error ? thrown.stack : String(thrown)}\n`)
    process.exit(1)
  }
}

function sendForeignCount(): void {
  isForeignCountScheduled = false
  send(headerOnlyMessage(messageType.noop, { seq: filter.takeForeignCount() }))
}

/**
 * Writes to the agent through stdout, and blocks while the agent is busy. New notifications meanwhile collect in the
 * netlink receive buffer, which may overrun.
 */
function send(bytes: Buffer): void {
  for (let done = 0; done < bytes.length; ) done += writeSync(1, bytes, done)
}
