/** Reads and writes neighbour messages: neighbour entries, proxies, and the forwarding tables of bridges. */

import type { Address } from '../../core/ip/address.ts'
import { type Message, type MessageWriter, walkAttributes } from './message.ts'
import * as rt from './rtnetlink.ts'

/** Size of struct ndmsg. */
const neighbourHeaderBytes = 12

/** An entry of the neighbour table, or of a bridge's forwarding table. */
export interface NeighbourFacts {
  /** The address as a number. Undefined in a forwarding table. */
  readonly value: bigint | undefined
  /** The link or, in a forwarding table, the port. */
  readonly ifindex: number
  readonly state: number
  /** In hex. Empty if unknown. */
  readonly mac: string
}

export type NeighbourTable = 4 | 6 | 'bridge'

export function writeNeighbourRequest(
  writer: MessageWriter,
  type: 'getNeighbour' | 'delNeighbour',
  { address, ifindex, seq }: { address: Address; ifindex: number; seq: number },
): void {
  writer.begin(rt.messageType[type], 0, seq)
  writer.header(address.family, ifindex, 0)
  writer.attributeAddress(rt.neighbourAttribute.destination, address.family, address.value)
  writer.end()
}

/** Returns the state bits, or undefined for any other message. */
export function readNeighbourState({ type, view, start, end }: Message): number | undefined {
  const at = start + rt.headerBytes
  if (type !== rt.messageType.newNeighbour || at + neighbourHeaderBytes > end) return undefined
  return view.getUint16(at + 8, true)
}

/** Returns undefined for entries of the other table and for the bridge's own addresses. */
export function readNeighbour(message: Message, table: NeighbourTable): NeighbourFacts | undefined {
  if (message.type !== rt.messageType.newNeighbour) return undefined
  const { view, data } = message
  const at = message.start + rt.headerBytes
  if (at + neighbourHeaderBytes > message.end || view.getUint8(at) !== rt.familyNumber[table]) {
    return undefined
  }
  const state = view.getUint16(at + 8, true)
  if ((state & rt.neighbourState.permanent) !== 0) return undefined
  let value: bigint | undefined
  let mac = ''
  walkAttributes(view, { from: at + neighbourHeaderBytes, end: message.end }, (type, from, end) => {
    const hex = Buffer.from(data.buffer, data.byteOffset + from, end - from).toString('hex')
    if (type === rt.neighbourAttribute.destination && table !== 'bridge') value = BigInt(`0x${hex}`)
    if (type === rt.neighbourAttribute.hardwareAddress) mac = hex
  })
  return { value, ifindex: view.getInt32(at + 4, true), state, mac }
}

/** Index of the setting in struct in_device (linux/ip.h), from 1. */
const settingProxyArp = 3
const inetConfiguration = 1

/** Uses netlink, because /proc/sys may be read-only in a container. */
export function writeProxyArp(
  writer: MessageWriter,
  { ifindex, on, seq }: { ifindex: number; on: boolean; seq: number },
): void {
  writer.begin(rt.messageType.newLink, 0, seq)
  writer.header('any', ifindex, 0, 0)
  writer.attributeNested(rt.linkAttribute.familySettings, () => {
    writer.attributeNested(rt.familyNumber[4], () => {
      writer.attributeNested(inetConfiguration, () => {
        writer.attributeU32(settingProxyArp, on ? 1 : 0)
      })
    })
  })
  writer.end()
}

/** By default the kernel waits up to 0.8 s before it answers for another address. */
export function writePromptProxy(
  writer: MessageWriter,
  { family, ifindex, seq }: { family: 4 | 6; ifindex: number; seq: number },
): void {
  writer.begin(rt.messageType.setNeighbourTable, 0, seq)
  writer.header(family)
  writer.attributeText(rt.neighbourTableAttribute.name, family === 4 ? 'arp_cache' : 'ndisc_cache')
  writer.attributeNested(rt.neighbourTableAttribute.parameters, () => {
    writer.attributeU32(rt.neighbourTableParameter.ifindex, ifindex)
    writer.attributeBytes(rt.neighbourTableParameter.proxyDelayMs, new Uint8Array(8))
  })
  writer.end()
}

export function writeProxiedNeighbour(
  writer: MessageWriter,
  action: 'add' | 'remove',
  {
    address,
    ifindex,
    protocol,
    seq,
  }: { address: Address; ifindex: number; protocol: number; seq: number },
): void {
  const adding = action === 'add'
  writer.begin(
    adding ? rt.messageType.newNeighbour : rt.messageType.delNeighbour,
    adding ? rt.messageFlag.create | rt.messageFlag.replace : 0,
    seq,
  )
  // Permanent, because other entries go with the carrier, which a bridge loses with its last container.
  writer.header(address.family, ifindex, rt.neighbourState.permanent | proxyWord)
  writer.attributeAddress(rt.neighbourAttribute.destination, address.family, address.value)
  if (adding) writer.attributeBytes(rt.neighbourAttribute.protocol, Uint8Array.of(protocol))
  writer.end()
}

/** The proxy flag within the last word of the header, above the state. */
export const proxyWord = rt.neighbourFlagProxy << 16

export interface ProxiedNeighbour {
  readonly value: bigint
  readonly ifindex: number
  /** The program that added the entry. 0 if the kernel does not report it. */
  readonly protocol: number
}

export function readProxied(message: Message): ProxiedNeighbour | undefined {
  if (message.type !== rt.messageType.newNeighbour) return undefined
  const { view, data } = message
  const at = message.start + rt.headerBytes
  if (at + neighbourHeaderBytes > message.end || view.getUint8(at) !== rt.familyNumber[6]) {
    return undefined
  }
  if ((view.getUint8(at + 10) & rt.neighbourFlagProxy) === 0) return undefined
  let value: bigint | undefined
  let protocol = 0
  walkAttributes(view, { from: at + neighbourHeaderBytes, end: message.end }, (type, from) => {
    if (type === rt.neighbourAttribute.destination) {
      value = (data.readBigUInt64BE(from) << 64n) | data.readBigUInt64BE(from + 8)
    }
    if (type === rt.neighbourAttribute.protocol) protocol = view.getUint8(from)
  })
  return value === undefined ? undefined : { value, ifindex: view.getInt32(at + 4, true), protocol }
}
