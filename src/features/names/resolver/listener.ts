/** Listens for DNS queries on one IP address, over UDP and TCP. */

import { type BindOptions, createSocket, type RemoteInfo } from 'node:dgram'
import { once } from 'node:events'
import { createServer, type ListenOptions, type Socket } from 'node:net'
import { setImmediate as nextTurn } from 'node:timers/promises'
import type { Family } from '../../../core/ip/address.ts'
import { type DnsTransport, frameForTcp, readTcpMessages } from '../message.ts'
import { FairLimit } from './fair-limit.ts'

export interface DnsResponder {
  isClientAllowed(client: string): boolean | Promise<boolean>
  /** Returns the response, or undefined to send none. Never throws or rejects. */
  respond(
    query: Buffer,
    client: string,
    transport: DnsTransport,
  ): Buffer | undefined | Promise<Buffer | undefined>
}

/**
 * How many queries per event-loop turn are answered immediately. The rest are batched at the end of the turn, possibly
 * after other work.
 */
const immediateAnswersMax = 3
const tcpIdleTimeoutMs = 10_000
/**
 * New queries are dropped once this many responses are waiting to be sent. Responses pile up if the kernel cannot
 * resolve a client's MAC address.
 */
const maxQueuedResponses = 1_024

/** The maximum number of concurrent queries on one TCP connection. */
const maxPipelinedQueries = 16

export interface DnsListener {
  /** True while no query is under way. */
  readonly isIdle: boolean
  close(): void
}

export interface Sockets {
  readonly family: Family
  readonly udp: BindOptions
  readonly tcp: ListenOptions | { readonly fd: number }
}

/** Rejects if either socket cannot be bound. */
export async function listenForDns(
  sockets: Sockets,
  responder: DnsResponder,
): Promise<DnsListener> {
  const { family } = sockets
  const udp = createSocket({
    type: `udp${family}`,
    reusePort: true,
    // Skip the default address lookup, which would delay each response by one turn of the event loop.
    lookup: (address, _, found) => found(null, address, family),
  })
  let lateResponses = 0
  const queuedQueries: { readonly query: Buffer; readonly from: RemoteInfo }[] = []
  const send = (response: Buffer | undefined, to: RemoteInfo): void => {
    if (response && isOpen) udp.send(response, to.port, to.address)
  }
  const sendLate = async (response: Promise<Buffer | undefined>, to: RemoteInfo) => {
    lateResponses += 1
    send(await response, to)
    lateResponses -= 1
  }
  // Answers the queued UDP queries as a batch; one turn of the event loop delivers up to 32. Computing all responses
  // before sending any keeps the CPU caches warm.
  const answerAll = (): void => {
    const all = queuedQueries
      .splice(0)
      .filter(() => isOpen)
      .map(({ query, from }) => ({ from, response: responder.respond(query, from.address, 'udp') }))
    for (const { from, response } of all) {
      if (response instanceof Promise) void sendLate(response, from)
      else send(response, from)
    }
  }
  let queriesThisTurn = 0
  const endTurn = (): void => {
    queriesThisTurn = 0
    answerAll()
  }
  udp.on('message', (query, from) => {
    if (from.port === 0 || udp.getSendQueueCount() > maxQueuedResponses) return
    queuedQueries.push({ query, from })
    queriesThisTurn += 1
    if (queriesThisTurn === 1) setImmediate(endTurn)
    if (queriesThisTurn <= immediateAnswersMax) answerAll()
  })
  const connections = new FairLimit(256)
  const tcp = createServer({ allowHalfOpen: true, noDelay: true }, async (socket) => {
    const client = socket.remoteAddress ?? ''
    const end = () => void socket.destroy()
    socket.on('error', ignoreError).setTimeout(tcpIdleTimeoutMs, end)
    await connections.run(client, end, () =>
      serveConnection(socket, client, responder).catch(ignoreError),
    )
    end()
  })
  let isOpen = true
  const bound = [udp, tcp].map((each) => once(each, 'listening'))
  udp.bind(sockets.udp)
  tcp.listen(sockets.tcp)
  await Promise.all(bound)
  for (const each of [udp, tcp]) each.on('error', ignoreError)
  return {
    get isIdle() {
      return queuedQueries.length + lateResponses === 0 && connections.isIdle
    },
    close() {
      isOpen = false
      udp.close()
      tcp.close()
    },
  }
}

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
    await new Promise((written) => socket.write(frameForTcp(response), written))
  }
  const inFlight = new Set<Promise<unknown>>()
  // `destroyOnReturn: false` keeps the socket open after the loop ends. A client may close its sending side and still
  // wait for the responses.
  for await (const query of readTcpMessages(socket.iterator({ destroyOnReturn: false }))) {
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
