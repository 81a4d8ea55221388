/** Encodes and decodes the Ethernet frames of a UDP datagram, a TCP SYN and its answer. */

import { type Address, address } from '../../../src/core/ip/address.ts'

export interface Segment {
  readonly from: Address
  readonly to: Address
  readonly protocol: 'tcp' | 'udp'
  readonly sourcePort: number
  readonly port: number
}

export const macOfHost = '02:00:00:00:00:01'
export const macOfMachines = '02:00:00:00:00:02'

const protocolNumbers = { tcp: 6, udp: 17 } as const

const hex = (value: number | bigint, bytes: number): string =>
  value.toString(16).padStart(2 * bytes, '0')

export function encodeFrame(segment: Segment & { readonly isReply: boolean }): string {
  const { from, to, protocol, sourcePort, port, isReply } = segment
  const addresses = [from, to]
    .map(({ family, value }) => hex(value, family === 4 ? 4 : 16))
    .join('')
  const number = hex(protocolNumbers[protocol], 1)
  const length = protocol === 'tcp' ? 20 : 8
  const tcp = `00000001${isReply ? '000000025012' : '000000005002'}ffff____0000`
  const transport = withChecksum(
    hex(sourcePort, 2) + hex(port, 2) + (protocol === 'tcp' ? tcp : '0008____'),
    `${addresses}00${number}${hex(length, 2)}`,
  )
  const network =
    from.family === 4
      ? `0800${withChecksum(`4500${hex(20 + length, 2)}0000400040${number}____${addresses}`)}`
      : `86dd60000000${hex(length, 2)}${number}40${addresses}`
  return (macOfHost + macOfMachines).replaceAll(':', '') + network + transport
}

/** Returns undefined for any other protocol, and for a segment whose checksum is wrong. */
export function decodeFrame(frame: string): Segment | undefined {
  const bytes = (at: number, count: number) => frame.slice(2 * at, 2 * (at + count))
  const read = (at: number, count: number) => BigInt(`0x${bytes(at, count)}`)
  if (!['0800', '86dd'].includes(bytes(12, 2))) return undefined
  const family = bytes(12, 2) === '0800' ? 4 : 6
  const [numberAt, sourceAt, size] = family === 4 ? [23, 26, 4] : [20, 22, 16]
  const number = Number(read(numberAt, 1))
  if (number !== protocolNumbers.tcp && number !== protocolNumbers.udp) return undefined
  const start = sourceAt + 2 * size
  const covered = frame.slice(2 * sourceAt) + hex(number, 2) + hex(frame.length / 2 - start, 2)
  if (sumOf(covered) !== 0) return undefined
  return {
    from: address(family, read(sourceAt, size)),
    to: address(family, read(sourceAt + size, size)),
    protocol: number === protocolNumbers.tcp ? 'tcp' : 'udp',
    sourcePort: Number(read(start, 2)),
    port: Number(read(start + 2, 2)),
  }
}

/** The ones' complement sum of 16-bit words equals their whole number modulo 65535. */
const sumOf = (words: string): number => Number(BigInt(`0x${words}`) % 0xffffn)

const withChecksum = (header: string, pseudoHeader = ''): string =>
  header.replace('____', hex(0xffff - sumOf(pseudoHeader + header.replace('____', '0000')), 2))
