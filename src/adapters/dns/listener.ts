/** Receives queries at one address, over UDP and TCP. */

import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { createServer, type Socket } from 'node:net'
import { setImmediate as nextTurn } from 'node:timers/promises'
import type { Address } from '../../core/ip/address.ts'
import { framed, type Transport, unframed } from './message.ts'
import { Shares } from './shares.ts'

export interface Responder {
  admits(client: string): boolean
  /** Undefined for no response. Never throws or rejects. */
  respond(
    query: Buffer,
    client: string,
    transport: Transport,
  ): Buffer | undefined | Promise<Buffer | undefined>
}

const idleMs = 10_000
/** Responses wait in the process if the kernel cannot find their receiver. */
const unsentMax = 1_024

/** Resolves with a function that closes both sockets. Rejects if either cannot be bound. */
export async function listen(
  { family, text: host }: Address,
  port: number,
  responder: Responder,
): Promise<() => void> {
  const udp = createSocket({
    type: `udp${family}`,
    // The default takes a turn of the event loop for each response.
    lookup: (address, _, found) => found(null, address, family),
  })
  udp.on('message', (query, { address: client, port: clientPort }) => {
    if (clientPort === 0 || udp.getSendQueueCount() > unsentMax) return
    const send = (response: Buffer | undefined) => {
      if (response && isOpen) udp.send(response, clientPort, client)
    }
    const response = responder.respond(query, client, 'udp')
    if (response instanceof Promise) void response.then(send)
    else send(response)
  })
  const connections = new Set<Socket>()
  const shares = new Shares({ each: 32, all: 256 })
  const tcp = createServer({ allowHalfOpen: true, noDelay: true }, async (socket) => {
    const client = socket.remoteAddress ?? ''
    connections.add(socket)
    socket.on('error', ignore).setTimeout(idleMs, () => socket.destroy())
    if (responder.admits(client))
      await shares.during(client, () => converse(socket, client, responder).catch(ignore))
    socket.destroy()
    connections.delete(socket)
  })
  let isOpen = true
  const close = () => {
    isOpen = false
    udp.close()
    tcp.close()
    for (const socket of connections) socket.destroy()
  }
  try {
    const bound = once(udp.on('error', ignore), 'listening')
    udp.bind(port, host)
    await bound
    await once(tcp.on('error', ignore).listen(port, host), 'listening')
    return close
  } catch (thrown) {
    close()
    throw thrown
  }
}

async function converse(socket: Socket, client: string, responder: Responder): Promise<void> {
  for await (const query of unframed(socket)) {
    const response = await responder.respond(query, client, 'tcp')
    if (!response || socket.destroyed) return
    await new Promise((written) => socket.write(framed(response), written))
    // One read can bring thousands of queries, and the agent has other work.
    await nextTurn()
  }
}

/** Once a socket is bound, its errors concern single clients. */
const ignore = (): void => undefined
