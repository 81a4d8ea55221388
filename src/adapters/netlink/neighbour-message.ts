/**
 * Decodes and encodes rtnetlink neighbour messages. They cover neighbour entries, proxy ARP and NDP, and the forwarding
 * tables of bridges.
 */

import type { Address } from '../../core/ip/address.ts'
import { type NetlinkMessage, walkAttributes } from './message.ts'
import type { MessageWriter } from './message-writer.ts'
import * as rt from './rtnetlink.ts'

/** Size of struct ndmsg. */
const neighbourHeaderBytes = 12

/** An entry of the neighbour table, or of a bridge's forwarding table. */
export interface DecodedNeighbourMessage {
  /** The neighbour's IP address, as a number. */
  readonly value: bigint
  /** The index of the neighbour's interface. In a bridge's forwarding table, this is the bridge port. */
  readonly ifindex: number
  readonly state: number
  /** The MAC address in hex, or an empty string if unknown. */
  readonly mac: string
  /** The protocol number of the program that added the entry, or 0 if the kernel does not report it. */
  readonly protocol: number
}

export type NeighbourTableKind = 4 | 6 | 'bridge'

export function encodeNeighbourRequest(
  writer: MessageWriter,
  type: 'getNeighbour' | 'delNeighbour',
  { address, ifindex }: { address: Address; ifindex: number },
): void {
  writer.begin(rt.messageType[type])
  writer.header(address.family, ifindex, 0)
  writer.attributeAddress(rt.neighbourAttribute.destination, address.family, address.value)
}

/** Decodes an entry of `table`. Returns undefined for any other message. */
export function decodeNeighbourMessage(
  message: NetlinkMessage,
  table: NeighbourTableKind,
): DecodedNeighbourMessage | undefined {
  const { view, data, type, start, end } = message
  const at = start + rt.netlinkHeaderLength
  if (type !== rt.messageType.newNeighbour || at + neighbourHeaderBytes > end) return undefined
  if (view.getUint8(at) !== rt.addressFamilyNumbers[table]) return undefined
  const facts = { value: 0n, mac: '', protocol: 0 }
  walkAttributes(view, { from: at + neighbourHeaderBytes, end }, (attribute, from, until) => {
    const hex = data.toString('hex', from, until)
    if (attribute === rt.neighbourAttribute.destination) facts.value = BigInt(`0x${hex}`)
    if (attribute === rt.neighbourAttribute.macAddress) facts.mac = hex
    if (attribute === rt.neighbourAttribute.protocol) facts.protocol = view.getUint8(from)
  })
  return { ...facts, ifindex: view.getInt32(at + 4, true), state: view.getUint16(at + 8, true) }
}

/** The 1-based index of `proxy_arp` among the IPv4 device settings (linux/ip.h). */
const proxyArpSettingIndex = 3
const inetConfAttribute = 1

/** Switches proxy ARP on or off. Uses netlink, because /proc/sys may be read-only in a container. */
export function encodeProxyArpSetting(
  writer: MessageWriter,
  { ifindex, on }: { ifindex: number; on: boolean },
): void {
  writer.begin(rt.messageType.newLink)
  writer.header('any', ifindex, 0, 0)
  writer.attributeNested(rt.linkAttribute.familySettings, () => {
    writer.attributeNested(rt.addressFamilyNumbers[4], () => {
      writer.attributeNested(inetConfAttribute, () => {
        writer.attributeU32(proxyArpSettingIndex, on ? 1 : 0)
      })
    })
  })
}

/**
 * Encodes a request that makes a link send proxy ARP or NDP replies immediately. By default, the kernel delays these
 * replies by up to 0.8 s.
 */
export function encodeDisableProxyArpDelay(
  writer: MessageWriter,
  { family, ifindex }: { family: 4 | 6; ifindex: number },
): void {
  writer.begin(rt.messageType.setNeighbourTable)
  writer.header(family)
  writer.attributeText(rt.neighbourTableAttribute.name, family === 4 ? 'arp_cache' : 'ndisc_cache')
  writer.attributeNested(rt.neighbourTableAttribute.parameters, () => {
    writer.attributeU32(rt.neighbourTableParameter.ifindex, ifindex)
    writer.attributeBytes(rt.neighbourTableParameter.proxyDelayMs, new Uint8Array(8))
  })
}

export function encodeProxyNeighbourChange(
  writer: MessageWriter,
  action: 'add' | 'remove',
  { address, ifindex, protocol }: { address: Address; ifindex: number; protocol: number },
): void {
  const adding = action === 'add'
  writer.begin(
    adding ? rt.messageType.newNeighbour : rt.messageType.delNeighbour,
    adding ? rt.messageFlag.create | rt.messageFlag.replace : 0,
  )
  // Make the entry permanent. Other entries are flushed on carrier loss, which happens when the bridge's last container
  // stops.
  writer.header(address.family, ifindex, rt.neighbourState.permanent | proxyNeighbourFlagMask)
  writer.attributeAddress(rt.neighbourAttribute.destination, address.family, address.value)
  if (adding) writer.attributeBytes(rt.neighbourAttribute.protocol, Uint8Array.of(protocol))
}

/** NTF_PROXY, shifted to its position in the last 32-bit word of struct ndmsg. */
export const proxyNeighbourFlagMask = rt.neighbourFlagProxy << 16
