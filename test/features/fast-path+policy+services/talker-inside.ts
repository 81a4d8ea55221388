/** The child process of talker.ts: echoes what it gets, and holds the connections that it is told to open. */

import { randomBytes } from 'node:crypto'
import dgram from 'node:dgram'
import { once } from 'node:events'
import net from 'node:net'
import { createInterface } from 'node:readline'
import { buffer } from 'node:stream/consumers'
import type { ConnectionRequest, TalkerCommand, TalkerReport } from './talker.ts'

const [marker = ''] = process.argv.slice(2)
const echoPort = 7000
/** Answers only the first datagrams of each client, for longer than the agent takes to replace its flowtable. */
const sinkPort = 7001
const sinkAnswers = 10
const tickMs = 200
/** Each tick of a TCP connection needs full-sized packets. */
const tcpPayload = Buffer.alloc(3_000, marker)

const report: TalkerReport = { echoed: {}, received: {}, errors: {} }
const connections = new Map<number, { send(): void; close(): void; isIdle: boolean }>()
const add = (counts: Record<number, number>, port: number, amount = 1): void => {
  counts[port] = (counts[port] ?? 0) + amount
}
const udpSocketFor = (to: string) => dgram.createSocket(to.includes(':') ? 'udp6' : 'udp4')

function serve(): void {
  net.createServer((socket) => socket.on('error', () => {}).pipe(socket)).listen(echoPort)
  for (const port of [echoPort, sinkPort]) {
    const socket = dgram.createSocket('udp6', (bytes, client) => {
      add(report.received, client.port)
      if (port === echoPort || (report.received[client.port] ?? 0) <= sinkAnswers)
        socket.send(bytes, client.port, client.address, () => {})
    })
    socket.bind(port)
  }
}

function open({ kind, to, from, port }: ConnectionRequest): void {
  if (kind === 'tcp') {
    const socket = net.connect({ host: to, port: echoPort, localPort: port, noDelay: true })
    socket.on('data', ({ length }) => add(report.echoed, port, length / tcpPayload.length))
    socket.on('error', (error: NodeJS.ErrnoException) => {
      report.errors[port] = error.code ?? error.message
    })
    const send = () => socket.writable && socket.write(tcpPayload)
    connections.set(port, { send, close: () => socket.resetAndDestroy(), isIdle: false })
    return
  }
  const socket = udpSocketFor(to).on('message', () => add(report.echoed, port))
  socket.bind(port, from)
  const send = () => socket.send(marker, kind === 'udp' ? echoPort : sinkPort, to, () => {})
  connections.set(port, { send, close: () => socket.close(), isIdle: false })
}

async function transferByTcp(to: string, length: number): Promise<boolean> {
  const sent = randomBytes(length)
  return sent.equals(await buffer(net.connect(echoPort, to).end(sent)))
}

/** The largest datagrams are fragmented. None may be lost, because nothing else loads the path. */
async function transferByUdp(to: string): Promise<boolean> {
  const socket = udpSocketFor(to)
  for (let length = 1; length < 3_000; length += 97) {
    const sent = randomBytes(length)
    socket.send(sent, echoPort, to)
    const [echo] = await once(socket, 'message', { signal: AbortSignal.timeout(3_000) })
    if (!sent.equals(echo)) return false
  }
  socket.close()
  return true
}

async function obey(command: TalkerCommand): Promise<unknown> {
  switch (command.type) {
    case 'open':
      return open(command)
    case 'idle': {
      const connection = connections.get(command.port)
      if (connection) connection.isIdle = command.isIdle
      return undefined
    }
    case 'close':
      connections.get(command.port)?.close()
      return connections.delete(command.port)
    case 'transfer':
      return command.bytes ? transferByTcp(command.to, command.bytes) : transferByUdp(command.to)
    case 'report':
      return report
  }
}

serve()
setInterval(() => {
  for (const { send, isIdle } of connections.values()) if (!isIdle) send()
}, tickMs)
createInterface({ input: process.stdin })
  .on('line', async (line) => {
    const [id, command] = JSON.parse(line) as [number, TalkerCommand]
    console.log(id, JSON.stringify((await obey(command).catch(String)) ?? null))
  })
  .on('close', () => process.exit())
console.log('ready')
