/** Decodes queries and encodes responses. */

import packet, { type Answer, type Question } from 'dns-packet'
import { type Data, type Finding, soa, ttlSeconds } from './zone.ts'

export type Transport = 'udp' | 'tcp'

export interface Query {
  /** The header and the question. Responses repeat these bytes, because the library reads labels as text. */
  readonly start: Buffer
  readonly question: Question
  /** Undefined without EDNS. */
  readonly edns: { readonly udpBytes: number; readonly flags: number } | undefined
}

export const rcode = {
  noError: 0,
  formErr: 1,
  servFail: 2,
  nxDomain: 3,
  notImp: 4,
  refused: 5,
  badVers: 16,
} as const

export const headerBytes = 12

const responseFlag = 0x8000
const opcodeMask = 0x7800
const labelBytesMax = 63
const nameBytesMax = 255
const optBytes = 11
const plainUdpBytes = 512
/** Fits the smallest MTU of IPv6. */
const udpBytesMax = 1_232
const tcpBytesMax = 65_535

/** Nothing else gets a response, so that two servers never answer each other for ever. */
export const isQuery = (bytes: Buffer): boolean =>
  bytes.length >= headerBytes && bytes.readUInt8(2) < 0x80

export const rcodeOf = (bytes: Buffer): number => bytes.readUInt8(3) & 0xf

/** Returns where the first question ends, or undefined if it is malformed. */
export function questionEnd(bytes: Buffer): number | undefined {
  let at = headerBytes
  for (let length = bytes[at]; length !== 0; length = bytes[at]) {
    if (length === undefined || length > labelBytesMax) return undefined
    at += length + 1
  }
  return at < headerBytes + nameBytesMax && at + 5 <= bytes.length ? at + 5 : undefined
}

/** Returns the response if the query is malformed or not supported. */
export function decodeQuery(bytes: Buffer): Query | Buffer {
  const id = bytes.readUInt16BE(0)
  const flags = bytes.readUInt16BE(2)
  const refuse = (code: number) =>
    packet.encode({ type: 'response', id, flags: (flags & opcodeMask) | code })
  if (flags & opcodeMask) return refuse(rcode.notImp)
  const end = questionEnd(bytes)
  // The library makes room for as many records as the header claims.
  const isPlain =
    bytes.readUInt16BE(4) === 1 && bytes.readUInt32BE(6) === 0 && bytes.readUInt16BE(10) <= 2
  try {
    const { questions: [question] = [], additionals = [] } = isPlain ? packet.decode(bytes) : {}
    const [opt, another] = additionals.filter((each) => each.type === 'OPT')
    if (!question || !end || another) return refuse(rcode.formErr)
    const edns = opt && { udpBytes: opt.udpPayloadSize, flags: opt.flags & packet.DNSSEC_OK }
    const query = { start: bytes.subarray(0, end), question, edns }
    return opt && opt.ednsVersion > 0 ? encodeFailure(query, rcode.badVers) : query
  } catch {
    // The library throws on malformed input.
    return refuse(rcode.formErr)
  }
}

export const encodeFailure = (query: Query, code: number): Buffer => encode(query, { code })

/** Answers that do not fit are left out, which the client is told. */
export function encodeFinding(
  query: Query,
  { answers, zone }: Finding,
  transport: Transport,
): Buffer {
  const flags = packet.AUTHORITATIVE_ANSWER
  const records = (answers ?? []).map(answerOf)
  const [first] = records
  if (!first) {
    const code = answers ? rcode.noError : rcode.nxDomain
    return encode(query, { code, flags, authorities: [recordOf(zone, soa)] })
  }
  const udpBytes = Math.min(udpBytesMax, Math.max(plainUdpBytes, query.edns?.udpBytes ?? 0))
  const emptyBytes = query.start.length + (query.edns ? optBytes : 0)
  const room = Math.floor(
    ((transport === 'udp' ? udpBytes : tcpBytesMax) - emptyBytes) / first.length,
  )
  const cut = room < records.length ? packet.TRUNCATED_RESPONSE : 0
  return encode(query, { code: rcode.noError, flags: flags | cut, answers: records.slice(0, room) })
}

interface Contents {
  readonly code: number
  readonly flags?: number
  readonly answers?: readonly Buffer[]
  readonly authorities?: readonly Buffer[]
}

function encode({ start, edns }: Query, contents: Contents): Buffer {
  const { code, flags = 0, answers = [], authorities = [] } = contents
  const opt = { type: 'OPT', name: '.', udpPayloadSize: udpBytesMax, extendedRcode: code >> 4 }
  const additionals = edns ? [bytesOf({ ...opt, flags: edns.flags } as Answer)] : []
  const response = Buffer.concat([start, ...answers, ...authorities, ...additionals])
  const repeated = start.readUInt16BE(2) & (packet.RECURSION_DESIRED | packet.CHECKING_DISABLED)
  response.writeUInt16BE(
    responseFlag | packet.RECURSION_AVAILABLE | repeated | flags | (code & 0xf),
    2,
  )
  response.writeUInt16BE(answers.length, 6)
  response.writeUInt16BE(authorities.length, 8)
  response.writeUInt16BE(additionals.length, 10)
  return response
}

/** The library does not compress, so a pointer to the question's name takes the place of the root. */
const answerOf = (data: Data): Buffer =>
  Buffer.concat([toQuestion, recordOf('.', data).subarray(1)])
const toQuestion = Buffer.from([0xc0, headerBytes])

const recordOf = (name: string, data: Data): Buffer =>
  bytesOf({ name, ttl: ttlSeconds, ...data } as Answer)

const bytesOf = (record: Answer): Buffer =>
  packet.encode({ answers: [record] }).subarray(headerBytes)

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
