/** Decodes DNS queries and encodes DNS responses. */

import packet, { type Answer, type Question } from 'dns-packet'
import { clusterDomain } from '../../core/addresses/dns-names.ts'
import { parseAddress } from '../../core/ip/address.ts'

/** The data of a record, whose name is always the queried name. A string is an address. */
type DnsRecordData = string | NonAddressRecordData
type NonAddressRecordData = Pick<
  Answer & { type: 'PTR' | 'SOA' | 'CNAME' | 'TXT' },
  'type' | 'data'
>

export interface DnsLookupResult {
  /** Undefined if the queried name does not exist (NXDOMAIN). */
  readonly answers: readonly DnsRecordData[] | undefined
  /** The zone whose SOA record goes in a negative response. */
  readonly zone: string
}

/** The TTL is short, because a container may get a new address when it restarts. */
const ttlSeconds = 1

/** The SOA record, which tells caches how long to keep a negative response. */
export const soaRecord: NonAddressRecordData = {
  type: 'SOA',
  data: { mname: clusterDomain, rname: clusterDomain, serial: 1, minimum: ttlSeconds },
}

export type DnsTransport = 'udp' | 'tcp'

export interface DnsQuery {
  readonly bytes: Buffer
  /**
   * The offset at which the question section ends. Responses copy the question from the raw bytes, because the DNS
   * library treats labels as text and might not reproduce them exactly.
   */
  readonly questionEnd: number
  readonly question: Question
  /** The client's EDNS parameters, or undefined if the query does not use EDNS. */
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

export const dnsHeaderLength = 12

const addressType = { 4: 1, 6: 28 } as const
const optType = 41
const internetClass = 1
const responseFlag = 0x8000
const opcodeMask = 0x7800
const labelBytesMax = 63
const nameBytesMax = 255
const optBytes = 11
const udpBytesWithoutEdns = 512
/** The largest UDP response, which fits the minimum IPv6 MTU. */
const udpBytesMax = 1_232
const tcpBytesMax = 65_535

/**
 * Whether a message is a query. Other messages get no response, so that two servers cannot answer each other forever.
 */
export const isQuery = (bytes: Buffer): boolean =>
  bytes.length >= dnsHeaderLength && bytes.readUInt8(2) < 0x80

export const rcodeOf = (bytes: Buffer): number => bytes.readUInt8(3) & 0xf

/** Returns where the first question ends, or undefined if it is malformed. */
export function questionEndOffset(bytes: Buffer): number | undefined {
  let at = dnsHeaderLength
  for (let length = bytes[at]; length !== 0; length = bytes[at]) {
    if (length === undefined || length > labelBytesMax) return undefined
    at += length + 1
  }
  return at < dnsHeaderLength + nameBytesMax && at + 5 <= bytes.length ? at + 5 : undefined
}

/** Decodes a query. If it is malformed or unsupported, returns the encoded error response. */
export function decodeQuery(bytes: Buffer): DnsQuery | Buffer {
  const id = bytes.readUInt16BE(0)
  const flags = bytes.readUInt16BE(2)
  const refuse = (code: number) =>
    packet.encode({ type: 'response', id, flags: (flags & opcodeMask) | code })
  if (flags & opcodeMask) return refuse(rcode.notImp)
  const questionEnd = questionEndOffset(bytes)
  // Check the header's record counts before decoding, because dns-packet allocates as many records as the header
  // claims. A normal query has one question, no answer or authority records, and at most two additional records.
  const hasNormalCounts =
    bytes.readUInt16BE(4) === 1 && bytes.readUInt32BE(6) === 0 && bytes.readUInt16BE(10) <= 2
  const fastPathQuery = hasNormalCounts && questionEnd && decodeAddressQueryFast(bytes, questionEnd)
  if (fastPathQuery) return fastPathQuery
  try {
    const { questions: [question] = [], additionals = [] } = hasNormalCounts
      ? packet.decode(bytes)
      : {}
    const [opt, another] = additionals.filter((each) => each.type === 'OPT')
    if (!question || !questionEnd || another) return refuse(rcode.formErr)
    const edns = opt && { udpBytes: opt.udpPayloadSize, flags: opt.flags & packet.DNSSEC_OK }
    const query = { bytes, questionEnd, question, edns }
    return opt && opt.ednsVersion > 0 ? encodeFailure(query, rcode.badVers) : query
  } catch {
    // `packet.decode` throws if the query is malformed.
    return refuse(rcode.formErr)
  }
}

/**
 * The fast path for an A or AAAA query without EDNS options. Nearly all queries are of this form, and the library is
 * several times slower.
 */
function decodeAddressQueryFast(bytes: Buffer, questionEnd: number): DnsQuery | undefined {
  const code = bytes.readUInt16BE(questionEnd - 4)
  const type = code === addressType[4] ? 'A' : code === addressType[6] ? 'AAAA' : undefined
  const additionals = bytes.readUInt16BE(10)
  if (
    !type ||
    bytes.readUInt16BE(questionEnd - 2) !== internetClass ||
    bytes[dnsHeaderLength] === 0
  )
    return undefined
  if (additionals > 1 || bytes.length !== questionEnd + additionals * optBytes) return undefined
  const edns = additionals === 1 ? decodeEmptyOptRecord(bytes, questionEnd) : undefined
  if (additionals === 1 && !edns) return undefined
  for (let at = dnsHeaderLength, dotAt = at; at < questionEnd - 5; at += 1) {
    const byte = bytes[at] ?? 0
    nameScratchBuffer[at] = at === dotAt ? 0x2e : byte
    if (at === dotAt) dotAt += byte + 1
  }
  const name = nameScratchBuffer.toString('utf8', dnsHeaderLength + 1, questionEnd - 5)
  return { bytes, questionEnd, question: { name, type, class: 'IN' }, edns }
}

const nameScratchBuffer = Buffer.alloc(dnsHeaderLength + nameBytesMax)

/** Decodes an OPT record of EDNS version 0 without options. Returns undefined for anything else. */
function decodeEmptyOptRecord(bytes: Buffer, at: number): DnsQuery['edns'] {
  if (
    bytes.readUIntBE(at, 3) !== optType ||
    bytes[at + 6] !== 0 ||
    bytes.readUInt16BE(at + 9) !== 0
  )
    return undefined
  return {
    udpBytes: bytes.readUInt16BE(at + 3),
    flags: bytes.readUInt16BE(at + 7) & packet.DNSSEC_OK,
  }
}

export const encodeFailure = (query: DnsQuery, code: number): Buffer => encode(query, { code })

/**
 * Replaces a response that exceeds the client's UDP limit with a truncated one, which makes the client retry over TCP.
 */
export function truncateIfTooLong(
  query: DnsQuery,
  response: Buffer,
  transport: DnsTransport,
): Buffer {
  if (transport === 'tcp' || response.length <= clientUdpLimit(query)) return response
  return encode(query, { code: rcodeOf(response), flags: packet.TRUNCATED_RESPONSE })
}

const clientUdpLimit = ({ edns }: DnsQuery): number =>
  Math.max(udpBytesWithoutEdns, edns?.udpBytes ?? 0)

/** Encodes an authoritative response. Omits the answers that do not fit, and then sets the TC flag. */
export function encodeLookupResult(
  query: DnsQuery,
  { answers, zone }: DnsLookupResult,
  transport: DnsTransport,
): Buffer {
  const flags = packet.AUTHORITATIVE_ANSWER
  const records = (answers ?? []).map(encodeAnswer)
  const [first] = records
  if (!first) {
    const code = answers ? rcode.noError : rcode.nxDomain
    return encode(query, {
      code,
      flags,
      authorities: [zone === clusterDomain ? encodedClusterSoa : encodeRecord(zone, soaRecord)],
    })
  }
  const udpBytes = Math.min(udpBytesMax, clientUdpLimit(query))
  const emptyBytes = query.questionEnd + (query.edns ? optBytes : 0)
  const maxRecords = Math.floor(
    ((transport === 'udp' ? udpBytes : tcpBytesMax) - emptyBytes) / first.length,
  )
  const truncatedFlag = maxRecords < records.length ? packet.TRUNCATED_RESPONSE : 0
  return encode(query, {
    code: rcode.noError,
    flags: flags | truncatedFlag,
    answers: records.slice(0, maxRecords),
  })
}

interface ResponseContents {
  readonly code: number
  readonly flags?: number
  readonly answers?: readonly Buffer[]
  readonly authorities?: readonly Buffer[]
}

function encode({ bytes, questionEnd, edns }: DnsQuery, contents: ResponseContents): Buffer {
  const { code, flags = 0, answers = [], authorities = [] } = contents
  const additionals = edns ? [optRecord(code, edns.flags)] : []
  const records = answers.concat(authorities, additionals)
  const response = Buffer.allocUnsafe(
    records.reduce((sum, { length }) => sum + length, questionEnd),
  )
  let at = bytes.copy(response, 0, 0, questionEnd)
  for (const record of records) {
    response.set(record, at)
    at += record.length
  }
  const echoedFlags = bytes.readUInt16BE(2) & (packet.RECURSION_DESIRED | packet.CHECKING_DISABLED)
  response.writeUInt16BE(
    responseFlag | packet.RECURSION_AVAILABLE | echoedFlags | flags | (code & 0xf),
    2,
  )
  response.writeUInt16BE(answers.length, 6)
  response.writeUInt16BE(authorities.length, 8)
  response.writeUInt16BE(additionals.length, 10)
  return response
}

/**
 * Encodes an answer record, with its name compressed to a pointer to the question. The DNS library cannot compress
 * names, so we encode the record with the one-byte name `.` and replace that byte with the pointer.
 */
const encodeAnswer = (data: DnsRecordData): Buffer =>
  typeof data === 'string'
    ? addressRecord(data)
    : Buffer.concat([pointerToQuestion, encodeRecord('.', data).subarray(1)])
const pointerToQuestion = Buffer.from([0xc0, dnsHeaderLength])

function addressRecord(text: string): Buffer {
  const family = text.includes(':') ? 6 : 4
  const record = Buffer.allocUnsafe(family === 4 ? 16 : 28)
  record.set(addressRecordHeads[family])
  if (family === 6)
    record.write(parseAddress(text)?.value.toString(16).padStart(32, '0') ?? '', 12, 'hex')
  // The libraries take as long for this as the rest of a lookup.
  else
    for (let at = 0, octet = 12, value = 0; at <= text.length; at += 1) {
      const digit = text.charCodeAt(at) - 0x30
      if (!(digit >= 0)) record[octet++] = value
      value = digit >= 0 ? 10 * value + digit : 0
    }
  return record
}

const addressRecordHeads = {
  4: Buffer.from([
    ...pointerToQuestion,
    0,
    addressType[4],
    0,
    internetClass,
    0,
    0,
    0,
    ttlSeconds,
    0,
    4,
  ]),
  6: Buffer.from([
    ...pointerToQuestion,
    0,
    addressType[6],
    0,
    internetClass,
    0,
    0,
    0,
    ttlSeconds,
    0,
    16,
  ]),
}

function optRecord(code: number, flags: number): Buffer {
  const record = Buffer.alloc(optBytes)
  record.writeUInt16BE(optType, 1)
  record.writeUInt16BE(udpBytesMax, 3)
  record.writeUInt8(code >> 4, 5)
  record.writeUInt16BE(flags, 7)
  return record
}

const encodeRecord = (name: string, data: NonAddressRecordData): Buffer =>
  packet
    .encode({ answers: [{ name, ttl: ttlSeconds, ...data } as Answer] })
    .subarray(dnsHeaderLength)

/**
 * Precomputed because it is needed often. Clients query both address families, so in a single-stack cluster half of all
 * responses are negative and carry this SOA.
 */
const encodedClusterSoa = encodeRecord(clusterDomain, soaRecord)

/** Prefixes a message with its length, as DNS over TCP requires. */
export function frameForTcp(message: Buffer): Buffer {
  const length = Buffer.alloc(2)
  length.writeUInt16BE(message.length)
  return Buffer.concat([length, message])
}

export async function* readTcpMessages(stream: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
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
