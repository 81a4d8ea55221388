/** Decodes queries and encodes responses. */

import packet, { type Answer, type Question } from 'dns-packet'
import { domain } from '../../core/names/naming.ts'

export type Transport = 'udp' | 'tcp'

export interface Query {
  readonly id: number
  readonly flags: number
  readonly question: Question
  /** The largest datagram that the client accepts. Undefined without EDNS. */
  readonly udpBytes: number | undefined
}

export const rcode = {
  noError: 0,
  formErr: 1,
  servFail: 2,
  nxDomain: 3,
  notImp: 4,
  refused: 5,
} as const

export const headerBytes = 12
/** Short, because a container that restarts gets another address. */
export const ttlSeconds = 1

const opcodeMask = 0x7800
const plainUdpBytes = 512
/** Fits the smallest MTU of IPv6. */
const udpBytesMax = 1_232
const tcpBytesMax = 65_535

/** Nothing else gets a response, so that two servers never answer each other for ever. */
export const isQuery = (bytes: Buffer): boolean =>
  bytes.length >= headerBytes && bytes.readUInt8(2) < 0x80

export const rcodeOf = (bytes: Buffer): number => bytes.readUInt8(3) & 0xf

/** Returns the response if the query is malformed or not supported. */
export function decodeQuery(bytes: Buffer): Query | Buffer {
  const id = bytes.readUInt16BE(0)
  const flags = bytes.readUInt16BE(2)
  const refuse = (code: number) =>
    packet.encode({ type: 'response', id, flags: (flags & opcodeMask) | code })
  if (flags & opcodeMask) return refuse(rcode.notImp)
  // The library makes room for as many records as the header claims.
  const isPlain =
    bytes.readUInt16BE(4) === 1 && bytes.readUInt32BE(6) === 0 && bytes.readUInt16BE(10) <= 2
  try {
    const { questions: [question] = [], additionals = [] } = isPlain ? packet.decode(bytes) : {}
    const edns = additionals.find((each) => each.type === 'OPT')
    return question
      ? { id, flags, question, udpBytes: edns?.udpPayloadSize }
      : refuse(rcode.formErr)
  } catch {
    // The library throws on malformed input.
    return refuse(rcode.formErr)
  }
}

export const encodeFailure = (query: Query, code: number): Buffer =>
  packet.encode(responseTo(query, code))

/** `answers`: undefined if the name does not exist. Those that do not fit are left out, which the client is told. */
export function encodeAnswers(
  query: Query,
  answers: readonly Answer[] | undefined,
  transport: Transport,
): Buffer {
  const flags = packet.AUTHORITATIVE_ANSWER | (answers ? rcode.noError : rcode.nxDomain)
  const response = responseTo(query, flags)
  const [first] = answers ?? []
  if (!answers || !first) {
    const isInZone = query.question.name.toLowerCase().endsWith(domain)
    return packet.encode({ ...response, authorities: isInZone ? [soa] : [] })
  }
  const udpBytes = Math.min(udpBytesMax, Math.max(plainUdpBytes, query.udpBytes ?? 0))
  const emptyBytes = packet.encodingLength(response)
  const answerBytes = packet.encodingLength({ answers: [first] }) - headerBytes
  const room = Math.floor(
    ((transport === 'udp' ? udpBytes : tcpBytesMax) - emptyBytes) / answerBytes,
  )
  if (room < answers.length) response.flags |= packet.TRUNCATED_RESPONSE
  return packet.encode({ ...response, answers: answers.slice(0, room) })
}

const responseTo = ({ id, flags, question, udpBytes }: Query, more: number) => ({
  type: 'response' as const,
  id,
  flags: (flags & packet.RECURSION_DESIRED) | packet.RECURSION_AVAILABLE | more,
  questions: [question],
  additionals: udpBytes === undefined ? [] : [opt],
})

const opt = { type: 'OPT', name: '.', udpPayloadSize: udpBytesMax } as Answer

/** Tells caches how long a missing name stays missing. */
const soa: Answer = {
  type: 'SOA',
  name: domain,
  ttl: ttlSeconds,
  data: { mname: domain, rname: domain, serial: 1, minimum: ttlSeconds },
}

/** Over TCP, each message follows its length. */
export function framed(message: Buffer): Buffer {
  const length = Buffer.alloc(2)
  length.writeUInt16BE(message.length)
  return Buffer.concat([length, message])
}

export async function* unframed(stream: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
  let rest = Buffer.alloc(0)
  for await (const chunk of stream) {
    rest = Buffer.concat([rest, chunk])
    while (rest.length >= 2 && rest.length >= 2 + rest.readUInt16BE(0)) {
      const end = 2 + rest.readUInt16BE(0)
      yield rest.subarray(2, end)
      rest = rest.subarray(end)
    }
  }
}
