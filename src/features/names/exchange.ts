/** Sends one query to one resolver, from a fresh source port and with a random id. */

import { randomInt } from 'node:crypto'
import { createSocket } from 'node:dgram'
import { connect } from 'node:net'
import * as dns from './message.ts'

export interface DnsExchange {
  /** The response, with the original query's id restored. Undefined after a failure or `close`. */
  readonly response: Promise<Buffer | undefined>
  close(): void
}

interface Server {
  readonly host: string
  readonly port: number
}

export function sendQuery(
  original: Buffer,
  server: Server,
  transport: dns.DnsTransport,
): DnsExchange {
  const { promise, resolve } = Promise.withResolvers<Buffer | undefined>()
  // Give the DNS query a random id, because the id that the client chose may be easy to guess (RFC 5452, 9.2).
  const query = Buffer.from(original)
  query.writeUInt16BE(randomInt(0x10000))
  const close = () => resolve(undefined)
  const receive = (response: Buffer) => {
    if (!isResponseTo(query, response)) return
    original.copy(response, 0, 0, 2)
    resolve(response)
  }
  const end = (transport === 'udp' ? sendOverUdp : sendOverTcp)({
    ...server,
    query,
    receive,
    fail: close,
  })
  return { response: promise.finally(end), close }
}

function isResponseTo(query: Buffer, response: Buffer): boolean {
  if (response.length < dns.dnsHeaderLength || dns.isQuery(response)) return false
  if (response.readUInt16BE(0) !== query.readUInt16BE(0)) return false
  // Accept a response without a question section only if it is an error. A server may omit the question if it did not
  // understand the query.
  if (response.readUInt16BE(4) === 0)
    return (
      dns.rcodeOf(response) !== dns.rcode.noError && dns.rcodeOf(response) !== dns.rcode.nxDomain
    )
  return normalizedQuestion(response) === normalizedQuestion(query)
}

/** Returns the question section for comparison. Only the name is lower-cased, because the type and class are binary. */
function normalizedQuestion(message: Buffer): string {
  const question = message.toString(
    'latin1',
    dns.dnsHeaderLength,
    dns.questionEndOffset(message) ?? 0,
  )
  return question.slice(0, -4).toLowerCase() + question.slice(-4)
}

interface OutgoingQuery extends Server {
  readonly query: Buffer
  receive(response: Buffer): void
  fail(): void
}

/**
 * Sends a DNS query over UDP. The socket is connected, so it receives only from the resolver, and fails immediately if
 * the resolver's port is closed.
 */
function sendOverUdp({ host, port, query, receive, fail }: OutgoingQuery): () => void {
  const family = host.includes(':') ? 6 : 4
  const socket = createSocket({
    type: `udp${family}`,
    // Bypass Node's default address lookup, which drops an IPv6 zone with unusual characters, as in fe80::1%br_lan.
    // Answer later, because a socket whose bind fails at once, as it does without IPv6, can never be closed.
    lookup: (address, _, found) => process.nextTick(found, null, address, family),
  })
  socket.on('error', fail).on('message', receive)
  socket.on('connect', () => socket.send(query, (error) => error && fail()))
  socket.connect(port, host)
  return () => socket.close()
}

function sendOverTcp({ host, port, query, receive, fail }: OutgoingQuery): () => void {
  const socket = connect({ host, port })
  socket.write(dns.frameForTcp(query))
  const read = async () => {
    for await (const response of dns.readTcpMessages(socket)) receive(response)
  }
  read().then(fail, fail)
  return () => socket.destroy()
}
