/**
 * Encodes and decodes the multicast DNS packets of agents, and derives the names by which nodes of one cluster find
 * each other.
 */

import { createHmac, randomBytes } from 'node:crypto'
import { type Answer, AUTHORITATIVE_ANSWER, decode, encode } from 'dns-packet'

/**
 * The TTL of our mDNS responses. It is more than twice the longest interval between queries, so it outlasts one lost
 * response.
 */
export const responseTtlMs = 300_000

export interface DiscoveryPacket {
  /** True if the packet queries every mDNS service name under which this node advertises itself. */
  readonly queriesAllNames: boolean
  /** The sender's instance name, TCP port and TTL. A TTL of 0 means that the sender is leaving. */
  readonly announcement:
    | { readonly instance: string; readonly port: number; readonly ttlMs: number }
    | undefined
}

export const encodeQuery = (names: readonly string[]): Uint8Array =>
  encode({ type: 'query', questions: names.map((name) => ({ type: 'PTR', name })) })

/** Encodes a response. It has no address records, because receivers use the packet's source address. */
export function encodeResponse(
  names: readonly string[],
  { instance, port, ttlMs }: NonNullable<DiscoveryPacket['announcement']>,
): Uint8Array {
  const ttl = Math.round(ttlMs / 1_000)
  const [host] = instance.split('.')
  const answers: Answer[] = [
    ...names.map((name) => ({ type: 'PTR', name, ttl, data: instance }) as const),
    { type: 'SRV', name: instance, ttl, data: { port, target: `${host}.local` } },
  ]
  return encode({ type: 'response', flags: AUTHORITATIVE_ANSWER, answers })
}

/**
 * The most records accepted in a packet. Without a limit, the decoder would allocate as many as the header claims, up
 * to a quarter of a million.
 */
const recordsMax = 16
/** The size of the DNS header. Its last 8 bytes are the record counts of the packet's four sections. */
const headerBytes = 12

/** Returns undefined if the packet is malformed or from another cluster. */
export function decodePacket(
  packet: Uint8Array,
  names: readonly string[],
): DiscoveryPacket | undefined {
  const bytes = Buffer.from(packet.buffer, packet.byteOffset, packet.byteLength)
  // Skip other services' packets without decoding them, by searching the raw bytes for the first DNS label of each of
  // our names. DNS name compression cannot hide a label, because every label appears in full at least once.
  if (!names.some((name) => bytes.includes(name.slice(0, name.indexOf('.'))))) return undefined
  if (bytes.length < headerBytes) return undefined
  const records = [4, 6, 8, 10].reduce((sum, offset) => sum + bytes.readUInt16BE(offset), 0)
  if (records > recordsMax) return undefined
  try {
    const { type, questions = [], answers = [] } = decode(bytes)
    if (type === 'query') {
      const queried = questions.filter((each) => each.type === 'PTR').map(({ name }) => name)
      return queried.some((name) => names.includes(name))
        ? {
            queriesAllNames: names.every((name) => queried.includes(name)),
            announcement: undefined,
          }
        : undefined
    }
    const pointer = answers.find((each) => each.type === 'PTR' && names.includes(each.name))
    const instance = pointer?.type === 'PTR' ? pointer.data : ''
    const srvRecord = answers.find((each) => each.type === 'SRV' && each.name === instance)
    if (srvRecord?.type !== 'SRV' || srvRecord.data.port === 0) return undefined
    const ttlMs = Math.min((srvRecord.ttl ?? 0) * 1_000, responseTtlMs)
    return { queriesAllNames: false, announcement: { instance, port: srvRecord.data.port, ttlMs } }
  } catch {
    // Ignore the packet silently: malformed packets from other programs are normal.
    return undefined
  }
}

/** The DNS-SD service type of all starling agents. Each cluster advertises its own subtype (RFC 6763, 7.1). */
const serviceType = '_starling._tcp.local'

/**
 * Returns the mDNS names under which the cluster's nodes advertise themselves: one per cluster key, or a single name if
 * there is no key. The names are hashes, so they reveal neither the key nor the cluster's name.
 */
export function mdnsServiceNames(cluster: string, keys: readonly Uint8Array[]): readonly string[] {
  const hashes = (keys.length > 0 ? keys : [new Uint8Array()]).map((key) =>
    createHmac('sha256', key).update(`starling discovery 1\n${cluster}`).digest('hex').slice(0, 32),
  )
  return hashes.map((hash) => `_${hash}._sub.${serviceType}`)
}

/** Returns a random instance name, which only serves to recognize this agent's own packets. */
export const randomInstanceName = (): string => `${randomBytes(8).toString('hex')}.${serviceType}`
