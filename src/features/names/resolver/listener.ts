/** Listens for DNS queries on one IP address, over UDP and TCP. */

import { type BindOptions, createSocket } from 'node:dgram'
import { once } from 'node:events'
import { createServer, type ListenOptions, type Socket } from 'node:net'
import { setImmediate as nextTurn } from 'node:timers/promises'
import type { Family } from '../../../core/ip/address.ts'
import * as dns from '../message.ts'
import { FairLimit } from './fair-limit.ts'

export interface DnsResponder {
  isClientAllowed(client: string): boolean | Promise<boolean>
  /** Returns the response, or undefined to send none. Never throws or rejects. */
  respond(
    query: Buffer,
    client: string,
    transport: dns.DnsTransport,
  ): Buffer | undefined | Promise<Buffer | undefined>
}

const tcpIdleTimeoutMs = 10_000
/**
 * New queries are dropped once this many responses are waiting to be sent. Responses pile up if the kernel cannot
 * resolve a client's MAC address.
 */
const maxQueuedResponses = 1_024

/** The maximum number of concurrent queries on one TCP connection. */
const maxPipelinedQueries = 16

export interface Sockets {
  readonly family: Family
  readonly udp: BindOptions
  readonly tcp: ListenOptions | { readonly fd: number }
}

export interface Listener {
  /** True while no query is under way. */
  isIdle(): boolean
  /** Leaves new queries in the sockets. */
  stopReading(): void
  /** Answers the queries under way with a failure, after which clients ask again at once. */
  giveUp(): void
}

export async function listenForDns(sockets: Sockets, responder: DnsResponder): Promise<Listener> {
  const { family } = sockets
  const udp = createSocket({
    type: `udp${family}`,
    reusePort: true,
    // Skip the default address lookup, which would delay each response by one turn of the event loop.
    lookup: (address, _, found) => found(null, address, family),
  })
  const pending = new Set<() => void>()
  udp.on('message', (query, { address, port }) => {
    if (port === 0 || udp.getSendQueueCount() > maxQueuedResponses) return
    const response = responder.respond(query, address, 'udp')
    if (!(response instanceof Promise)) return response && udp.send(response, port, address)
    const fail = () => udp.send(toServerFailure(query), port, address)
    pending.add(fail)
    void response.then((late) => {
      if (pending.delete(fail) && late) udp.send(late, port, address)
    })
  })
  const connections = new FairLimit(256)
  const tcp = createServer({ allowHalfOpen: true, noDelay: true }, async (socket) => {
    const client = socket.remoteAddress ?? ''
    const end = () => void socket.destroy()
    socket.on('error', ignoreError).setTimeout(tcpIdleTimeoutMs, end)
    await connections.run(
      client,
      end,
      serveConnection(socket, client, responder).catch(ignoreError),
    )
    end()
  })
  const bound = [udp, tcp].map((each) => once(each, 'listening'))
  udp.bind(sockets.udp)
  tcp.listen(sockets.tcp)
  await Promise.all(bound)
  for (const each of [udp, tcp]) each.on('error', ignoreError)
  return {
    isIdle: () => pending.size === 0 && connections.isIdle,
    stopReading() {
      tcp.close()
      // Node has no public way to stop reading a UDP socket and still send on it.
      for (const key of Object.getOwnPropertySymbols(udp)) Reflect.get(udp, key)?.handle?.recvStop()
    },
    giveUp() {
      for (const fail of pending) fail()
    },
  }
}

const toServerFailure = (bytes: Buffer): Buffer =>
  dns.encodeFailure(dns.decodeQuery(bytes) as dns.DnsQuery, dns.rcode.servFail)

/**
 * Serves one TCP connection. Responds out of order, so that a slow query does not delay the next (RFC 7766, 6.2.1.1).
 */
async function serveConnection(
  socket: Socket,
  client: string,
  responder: DnsResponder,
): Promise<void> {
  if (!(await responder.isClientAllowed(client))) return
  const answer = async (query: Buffer): Promise<void> => {
    const response = await responder.respond(query, client, 'tcp')
    if (!response) return void socket.destroy()
    await new Promise((written) => socket.write(dns.frameForTcp(response), written))
  }
  const inFlight = new Set<Promise<unknown>>()
  // `destroyOnReturn: false` keeps the socket open after the loop ends. A client may close its sending side and still
  // wait for the responses.
  for await (const query of dns.readTcpMessages(socket.iterator({ destroyOnReturn: false }))) {
    if (socket.destroyed) return
    const answering: Promise<unknown> = answer(query).then(() => inFlight.delete(answering))
    inFlight.add(answering)
    if (inFlight.size >= maxPipelinedQueries) await Promise.race(inFlight)
    // Yield to the event loop, because one read can contain thousands of queries.
    await nextTurn()
  }
  await Promise.all(inFlight)
}

/** Once a socket is bound, its errors affect only single clients and can be ignored. */
const ignoreError = (): void => undefined
