/**
 * The child process of connectivity-tester.ts. It echoes on the ports given as arguments, and makes the connections that each input
 * line requests.
 */

import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { connect, createServer, type Socket } from 'node:net'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import type { BatchOfTestConnections, TestConnection } from './connectivity-tester.ts'

const expectedMs = 8_000
const unexpectedMs = 100
const repeatMs = 250
const kept = new Map<string, Socket>()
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
for await (const line of createInterface({ input: process.stdin })) void answer(JSON.parse(line))
process.exit()

async function answer({ id, calls }: BatchOfTestConnections): Promise<void> {
  const ends: (() => void)[] = []
  const answered = calls.map(() => 0)
  const tries = calls.map(async (call, at) => {
    await (call.protocol === 'tcp' ? callTcp : callUdp)(call, ends)
    answered[at] = 1
  })
  const expected = tries.filter((_, at) => calls[at]?.isExpected)
  await Promise.race([Promise.all(expected), sleep(expectedMs)])
  if (expected.length < calls.length) await sleep(unexpectedMs)
  console.log(`answered ${id} ${answered.join('')}`)
  for (const end of ends) end()
}

function callTcp(call: TestConnection, ends: (() => void)[]): Promise<unknown> {
  const { to: host, port, from: localAddress, fromPort: localPort } = call
  const socket =
    kept.get(call.kept ?? '') ??
    connect({
      host,
      port,
      ...(localAddress && { localAddress }),
      ...(localPort && { localPort }),
    }).on('error', ignore)
  if (call.kept) kept.set(call.kept, socket)
  else ends.push(() => (socket.connecting ? socket.destroy() : socket.end()))
  socket.write('x')
  return new Promise((resolve) => socket.once('data', resolve))
}

function callUdp(
  { to, port, from, fromPort = 0, bytes = 1 }: TestConnection,
  ends: (() => void)[],
): Promise<unknown> {
  const socket = createSocket(to.includes(':') ? 'udp6' : 'udp4').on('error', ignore)
  const send = () => socket.send(Buffer.alloc(bytes), port, to, ignore)
  const repeating = setInterval(send, repeatMs)
  socket.bind(fromPort, from, () => {
    socket.setBroadcast(true)
    send()
  })
  ends.push(() => {
    clearInterval(repeating)
    socket.close()
  })
  return new Promise((resolve) => socket.once('message', resolve)).then(() =>
    clearInterval(repeating),
  )
}
