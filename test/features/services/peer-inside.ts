/**
 * The program that peer.ts runs inside a network namespace. As a server, it replies with "NAME<CALLER": its own name
 * and the client's address. As a client, it makes the requests that it reads from stdin.
 */

import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { connect, createServer, type Socket } from 'node:net'
import { createInterface } from 'node:readline'
import type { CommandForTestPeer, RequestSentByTestPeer } from './peer.ts'

const [name = '', healthCheckAddress = '::'] = process.argv.slice(2)
const ignore = (): void => undefined
const responseFor = (address = ''): string => `${name}<${address.replace('::ffff:', '')}`
const createTcpServer = () =>
  createServer((socket) =>
    socket.on('error', ignore).on('data', (data) => {
      const answer = responseFor(socket.remoteAddress)
      socket.write(`${answer.padEnd(Number(data))}\n`)
    }),
  )
const healthCheckServer = createTcpServer()
const openChannels = new Map<string, Channel>()

interface Channel {
  request(bytes: number): Promise<string>
  close(): void
}

const udp = createSocket('udp6', (_, from) =>
  udp.send(responseFor(from.address), from.port, from.address, ignore),
)
await Promise.all(
  [
    udp.bind(80),
    healthCheckServer.listen(8080, healthCheckAddress),
    ...[80, 81, 82].map((port) => createTcpServer().listen(port)),
  ].map((each) => once(each, 'listening')),
)
console.log('ready')
for await (const line of createInterface({ input: process.stdin }))
  void executeCommand(JSON.parse(line))
process.exit()

async function executeCommand({ id, call, isListening }: CommandForTestPeer): Promise<void> {
  const answers = new Set<string>()
  if (isListening === true)
    await once(healthCheckServer.listen(8080, healthCheckAddress), 'listening')
  if (isListening === false) healthCheckServer.close()
  for (let left = call?.count ?? 1; call && left > 0; left -= 1)
    answers.add(await sendRequest(call))
  console.log(id, ...[...answers].sort())
}

async function sendRequest(call: RequestSentByTestPeer): Promise<string> {
  const channel =
    openChannels.get(call.kept ?? '') ?? (call.isUdp ? openUdpChannel(call) : openTcpChannel(call))
  if (call.kept) openChannels.set(call.kept, channel)
  const silence = Promise.withResolvers<string>()
  const timer = setTimeout(silence.resolve, call.withinMs ?? 8_000, 'silent')
  const answer = await Promise.race([
    channel.request(call.bytes ?? 0).catch(({ code }) => code),
    silence.promise,
  ])
  clearTimeout(timer)
  if (!call.kept) channel.close()
  return answer
}

function openTcpChannel({ to, port = 80, sourcePort = 0 }: RequestSentByTestPeer): Channel {
  const socket: Socket = connect({ host: to, port, localPort: sourcePort }).on('error', ignore)
  const lines = createInterface({ input: socket }).on('error', ignore)
  return {
    async request(bytes) {
      if (socket.errored) throw socket.errored
      socket.write(`${bytes}`)
      return String(await once(lines, 'line')).trim()
    },
    close: () => socket.destroy(),
  }
}

function openUdpChannel({ to, port = 80, sourcePort = 0 }: RequestSentByTestPeer): Channel {
  const socket = createSocket(to.includes(':') ? 'udp6' : 'udp4').on('error', ignore)
  socket.bind(sourcePort)
  const connected = new Promise<void>((resolve) => socket.connect(port, to, resolve))
  return {
    async request() {
      await connected
      socket.send('?')
      return String((await once(socket, 'message'))[0])
    },
    close: () => socket.close(),
  }
}
