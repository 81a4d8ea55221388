/**
 * The child process of connectivity-tester.ts. It echoes on the ports given as arguments, and makes the connections
 * that each input line requests.
 */

import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { connect, createServer, type Socket } from 'node:net'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import type { BatchOfTestConnections, TestConnection } from './connectivity-tester.ts'

const expectedReplyTimeoutMs = 8_000
const unexpectedReplyWaitMs = 100
const udpResendIntervalMs = 250
const persistentSockets = new Map<string, Socket>()
const ignore = (): void => undefined

for (const port of process.argv.slice(2).map(Number)) {
  const received = (address = '') => console.log(`heard ${address.replace('::ffff:', '')}`)
  const udp = createSocket('udp6', (data, from) => {
    received(from.address)
    udp.send(data, from.port, from.address, ignore)
  })
  const tcp = createServer((socket) => {
    received(socket.remoteAddress)
    socket.on('error', ignore).pipe(socket)
  })
  await Promise.all([once(udp.bind(port), 'listening'), once(tcp.listen(port), 'listening')])
}
console.log('ready')
for await (const line of createInterface({ input: process.stdin })) void runBatch(JSON.parse(line))
process.exit()

async function runBatch({ id, calls }: BatchOfTestConnections): Promise<void> {
  const cleanups: (() => void)[] = []
  const answered = calls.map(() => 0)
  const tries = calls.map(async (call, at) => {
    await (call.protocol === 'tcp' ? testTcp : testUdp)(call, cleanups)
    answered[at] = 1
  })
  const expected = tries.filter((_, at) => calls[at]?.isExpected)
  await Promise.race([Promise.all(expected), sleep(expectedReplyTimeoutMs)])
  if (expected.length < calls.length) await sleep(unexpectedReplyWaitMs)
  console.log(`answered ${id} ${answered.join('')}`)
  for (const end of cleanups) end()
}

function testTcp(call: TestConnection, cleanups: (() => void)[]): Promise<unknown> {
  const { to: host, port, from: localAddress, fromPort: localPort } = call
  const socket =
    persistentSockets.get(call.kept ?? '') ??
    connect({
      host,
      port,
      ...(localAddress && { localAddress }),
      ...(localPort && { localPort }),
    }).on('error', ignore)
  if (call.kept) persistentSockets.set(call.kept, socket)
  else cleanups.push(() => (socket.connecting ? socket.destroy() : socket.end()))
  socket.write('x')
  return new Promise((resolve) => socket.once('data', resolve))
}

function testUdp(
  { to, port, from, fromPort = 0, bytes = 1 }: TestConnection,
  cleanups: (() => void)[],
): Promise<unknown> {
  const socket = createSocket(to.includes(':') ? 'udp6' : 'udp4').on('error', ignore)
  const send = () => socket.send(Buffer.alloc(bytes), port, to, ignore)
  const repeating = setInterval(send, udpResendIntervalMs)
  socket.bind(fromPort, from, () => {
    socket.setBroadcast(true)
    send()
  })
  cleanups.push(() => {
    clearInterval(repeating)
    socket.close()
  })
  return new Promise((resolve) => socket.once('message', resolve)).then(() =>
    clearInterval(repeating),
  )
}
