/** Decodes DNS queries and encodes DNS responses. The library would take several times as long for the usual ones. */

import packet, { type Answer } from 'dns-packet'
import { clusterDomain } from '../../core/addresses/dns-names.ts'
import { parseAddress } from '../../core/ip/address.ts'

export type DnsTransport = 'udp' | 'tcp'

export interface DnsQuery {
  readonly bytes: Buffer
  /** Responses copy the question's bytes up to here, because a label may be any bytes. */
  readonly questionEnd: number
  readonly name: string
  /** Undefined for a type of which we have no records. */
  readonly type: string | undefined
  readonly isInternetClass: boolean
  readonly edns: { readonly udpBytes: number; readonly flags: number } | undefined
}

/** The data of a record, whose name is always the queried name. A string is an address. */
export type DnsRecord =
  | string
  | Pick<Answer & { type: 'PTR' | 'SOA' | 'CNAME' | 'TXT' }, 'type' | 'data'>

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
/** A container may get a new address when it restarts. */
const ttl = 1
export const soaRecord = {
  type: 'SOA',
  data: { mname: clusterDomain, rname: clusterDomain, serial: 1, minimum: ttl },
} as const

/** RFC 8482 lets a server answer ANY with a single type. */
const typeNames: Record<number, string> = {
  1: 'A',
  6: 'SOA',
  12: 'PTR',
  15: 'MX',
  28: 'AAAA',
  255: 'A',
}
const optType = 41
const optBytes = 11
const responseFlag = 0x8000
const opcodeMask = 0x7800
const labelBytesMax = 63
const nameBytesMax = 255
/** The limit for UDP fits the minimum IPv6 MTU. */
const bytesMax = { withoutEdns: 512, udp: 1_232, tcp: 65_535 }

/** Other messages get no response, so that two servers cannot answer each other forever. */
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

const nameBuffer = Buffer.alloc(dnsHeaderLength + nameBytesMax)

/** If the query is malformed or unsupported, returns the encoded error response. */
export function decodeQuery(bytes: Buffer): DnsQuery | Buffer {
  const opcode = bytes.readUInt16BE(2) & opcodeMask
  const questionEnd = questionEndOffset(bytes) ?? 0
  const isOptAt = (at: number) =>
    at + optBytes <= bytes.length && bytes.readUIntBE(at, 3) === optType
  const hasOpt = bytes.readUInt16BE(10) > 0 && isOptAt(questionEnd)
  const hasSecondOpt =
    hasOpt && isOptAt(questionEnd + optBytes + bytes.readUInt16BE(questionEnd + 9))
  const hasOnlyQuestion = bytes.readUInt16BE(4) === 1 && bytes.readUInt32BE(6) === 0
  if (opcode || !questionEnd || !hasOnlyQuestion || hasSecondOpt) {
    const flags = opcode | (opcode ? rcode.notImp : rcode.formErr)
    return packet.encode({ type: 'response', id: bytes.readUInt16BE(0), flags })
  }
  for (let at = dnsHeaderLength, dotAt = at; at < questionEnd - 5; at += 1) {
    const byte = bytes[at] ?? 0
    nameBuffer[at] = at === dotAt ? 0x2e : byte
    if (at === dotAt) dotAt += byte + 1
  }
  const udpBytes = hasOpt ? bytes.readUInt16BE(questionEnd + 3) : 0
  const flags = hasOpt ? bytes.readUInt16BE(questionEnd + 7) & packet.DNSSEC_OK : 0
  const query = {
    bytes,
    questionEnd,
    name: nameBuffer.toString('utf8', dnsHeaderLength + 1, questionEnd - 5),
    type: typeNames[bytes.readUInt16BE(questionEnd - 4)],
    isInternetClass: bytes.readUInt16BE(questionEnd - 2) === 1,
    edns: hasOpt ? { udpBytes, flags } : undefined,
  }
  return hasOpt && bytes[questionEnd + 6] !== 0 ? encodeFailure(query, rcode.badVers) : query
}

export const encodeFailure = (query: DnsQuery, code: number): Buffer => encode(query, { code })

/** A truncated response makes the client ask again over TCP. */
export const truncateIfTooLong = (query: DnsQuery, response: Buffer): Buffer =>
  response.length <= udpLimitOf(query)
    ? response
    : encode(query, { code: rcodeOf(response), flags: packet.TRUNCATED_RESPONSE })

const udpLimitOf = ({ edns }: DnsQuery): number =>
  Math.max(bytesMax.withoutEdns, edns?.udpBytes ?? 0)

/** Without `records`, the name does not exist. Those that do not fit are left out, and the TC flag says so. */
export function encodeAnswer(
  query: DnsQuery,
  records: readonly DnsRecord[] | undefined,
  transport: DnsTransport,
): Buffer {
  const flags = packet.AUTHORITATIVE_ANSWER
  const answers = (records ?? []).map(encodeOwnRecord)
  const code = records ? rcode.noError : rcode.nxDomain
  if (!answers[0]) return encode(query, { code, flags, authorities: [soaAbove(query.name)] })
  const limit = Math.min(bytesMax[transport], transport === 'udp' ? udpLimitOf(query) : Infinity)
  const count = Math.floor(
    (limit - query.questionEnd - (query.edns ? optBytes : 0)) / answers[0].length,
  )
  if (count >= answers.length) return encode(query, { code, flags, answers })
  const cut = flags | packet.TRUNCATED_RESPONSE
  return encode(query, { code, flags: cut, answers: answers.slice(0, count) })
}

type Sections = Partial<Record<'answers' | 'authorities', readonly Buffer[]>>

function encode(
  { bytes, questionEnd, edns }: DnsQuery,
  { code, flags = 0, answers = [], authorities = [] }: Sections & { code: number; flags?: number },
): Buffer {
  const records = answers.concat(authorities, edns ? [optRecord(code, edns.flags)] : [])
  const response = Buffer.allocUnsafe(records.reduce((sum, each) => sum + each.length, questionEnd))
  let at = bytes.copy(response, 0, 0, questionEnd)
  for (const record of records) {
    response.set(record, at)
    at += record.length
  }
  const echoed = bytes.readUInt16BE(2) & (packet.RECURSION_DESIRED | packet.CHECKING_DISABLED)
  const fixed = responseFlag | packet.RECURSION_AVAILABLE
  response.writeUInt16BE(fixed | echoed | flags | (code & 0xf), 2)
  response.writeUInt16BE(answers.length, 6)
  response.writeUInt16BE(authorities.length, 8)
  response.writeUInt16BE(edns ? 1 : 0, 10)
  return response
}

const encodeRecord = (name: string, record: object): Buffer =>
  packet.encode({ answers: [{ name, ttl, ...record } as Answer] }).subarray(dnsHeaderLength)

/** The library cannot compress names, so a pointer to the question takes the place of the one-byte name `.`. */
const underQuestion = (record: object): Buffer =>
  Buffer.concat([Buffer.from([0xc0, dnsHeaderLength]), encodeRecord('.', record).subarray(1)])

const emptyA = underQuestion({ type: 'A', data: '0.0.0.0' })
const emptyAaaa = underQuestion({ type: 'AAAA', data: '::' })
const addressOffset = emptyA.length - 4

function encodeOwnRecord(record: DnsRecord): Buffer {
  if (typeof record !== 'string') return underQuestion(record)
  const isIpv6 = record.includes(':')
  const bytes = Buffer.from(isIpv6 ? emptyAaaa : emptyA)
  const hex = isIpv6 && parseAddress(record)?.value.toString(16).padStart(32, '0')
  if (hex) bytes.write(hex, addressOffset, 'hex')
  for (let at = 0, octet = addressOffset; !isIpv6 && at < record.length; at += 1)
    if (record[at] === '.') octet += 1
    else bytes[octet] = 10 * (bytes[octet] ?? 0) + record.charCodeAt(at) - 0x30
  return bytes
}

function optRecord(code: number, flags: number): Buffer {
  const record = Buffer.alloc(optBytes)
  record.writeUInt16BE(optType, 1)
  record.writeUInt16BE(bytesMax.udp, 3)
  record.writeUInt8(code >> 4, 5)
  record.writeUInt16BE(flags, 7)
  return record
}

const clusterSoa = encodeRecord(clusterDomain, soaRecord)
const ownSoa = underQuestion(soaRecord)

/** Tells caches how long to keep a negative response. Outside the cluster's domain, each name is a zone of its own. */
const soaAbove = (name: string): Buffer =>
  `.${name.toLowerCase()}`.endsWith(`.${clusterDomain}`) ? clusterSoa : ownSoa

/** Prefixes a message with its length, as DNS over TCP requires. */
export const frameForTcp = (message: Buffer): Buffer =>
  Buffer.concat([Buffer.from([message.length >> 8, message.length & 0xff]), message])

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
