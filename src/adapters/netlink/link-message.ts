/** Decodes and encodes rtnetlink messages about links (network interfaces). */

import type { LinkDetails } from '../../ports/links.ts'
import { type NetlinkMessage, walkAttributes } from './message.ts'
import type { MessageWriter } from './message-writer.ts'
import * as rt from './rtnetlink.ts'

const linkHeaderBytes = 16

/**
 * Decodes a link message.
 *
 * `up` is the administrative state. The kernel keeps a link's routes while it is up, even without a carrier. `carrier`
 * is true if either IFF_RUNNING or IFF_LOWER_UP is set, because the kernel marks routes as dead only when both are
 * clear.
 */
export function decodeLinkMessage(message: NetlinkMessage): LinkDetails | undefined {
  if (message.type !== rt.messageType.newLink && message.type !== rt.messageType.delLink)
    return undefined
  const { view, data } = message
  const at = message.start + rt.netlinkHeaderLength
  // Ignore the AF_BRIDGE messages about bridge ports: a port that leaves its bridge still exists as a link.
  if (at + linkHeaderBytes > message.end || view.getUint8(at) !== rt.addressFamilyNumbers.any) {
    return undefined
  }
  const flags = view.getUint32(at + 8, true)
  let name = ''
  let kind = ''
  let master = 0
  let mac: Uint8Array = noBytes
  const alternativeNames: string[] = []
  let mtu = 0
  let udpPort = 0
  let filteredFamilies = 0
  const peer = { namespaceId: -1, ifindex: 0 }
  walkAttributes(view, { from: at + linkHeaderBytes, end: message.end }, (type, from, end) => {
    if (type === rt.linkAttribute.name) name = readCString(data, from, end)
    if (type === rt.linkAttribute.address) mac = Uint8Array.from(data.subarray(from, end))
    if (type === rt.linkAttribute.mtu) mtu = view.getUint32(from, true)
    if (type === rt.linkAttribute.master) master = view.getUint32(from, true)
    if (type === rt.linkAttribute.link) peer.ifindex = view.getUint32(from, true)
    if (type === rt.linkAttribute.linkNamespace) peer.namespaceId = view.getInt32(from, true)
    if (type === rt.linkAttribute.propertyList) {
      walkAttributes(view, { from, end }, (inner, innerFrom, innerEnd) => {
        if (inner !== rt.linkAttribute.alternativeName) return
        alternativeNames.push(readCString(data, innerFrom, innerEnd))
      })
    }
    if (type !== rt.linkAttribute.linkInfo) return
    walkAttributes(view, { from, end }, (inner, innerFrom, innerEnd) => {
      if (inner === rt.linkKindAttribute) kind = readCString(data, innerFrom, innerEnd)
      if (inner !== rt.linkDataAttribute || (kind !== 'vxlan' && kind !== 'bridge')) return
      walkAttributes(view, { from: innerFrom, end: innerEnd }, (detail, at) => {
        if (kind === 'vxlan' && detail === rt.vxlanAttribute.port) udpPort = view.getUint16(at)
        if (kind === 'bridge' && rt.bridgeNetfilterAttributes.includes(detail))
          filteredFamilies += view.getUint8(at)
      })
    })
  })
  return {
    removed: message.type === rt.messageType.delLink,
    ifindex: view.getInt32(at + 4, true),
    up: (flags & rt.linkFlagUp) !== 0,
    carrier: (flags & (rt.linkFlagRunning | rt.linkFlagLowerUp)) !== 0,
    name,
    kind,
    master,
    mac,
    alternativeNames,
    mtu,
    udpPort,
    ...(filteredFamilies === 2 && { isFiltered: true }),
    ...(kind === 'veth' && peer.namespaceId >= 0 && { peer }),
  }
}

const noBytes = new Uint8Array()

/** Writes a link query. `ifindex` 0 requests all links, and `namespaceId` selects another network namespace. */
export function encodeLinkQuery(
  writer: MessageWriter,
  { ifindex, namespaceId }: { ifindex: number; namespaceId?: number } = { ifindex: 0 },
): void {
  writer.begin(rt.messageType.getLink, ifindex === 0 ? rt.messageFlag.dump : 0)
  writer.header('any', ifindex, 0, 0)
  writer.attributeU32(rt.linkAttribute.extensionMask, rt.flagToOmitLinkStatistics)
  if (namespaceId !== undefined) writer.attributeU32(rt.linkAttribute.targetNamespace, namespaceId)
}

export type LinkToCreate =
  /**
   * Creates a bridge with a fixed MAC address. The bridge would otherwise adopt the address of one of its ports, which
   * changes as containers come and go.
   */
  | { readonly type: 'bridge'; readonly name: string; readonly mac: Uint8Array }
  /**
   * Creates a VXLAN device on UDP port `port`. The device needs no neighbour entries, because each route specifies its
   * tunnel endpoint, and VXLAN-GPE carries IP packets without an Ethernet header.
   */
  | { readonly type: 'vxlan'; readonly name: string; readonly port: number }
  | { readonly type: 'wireguard'; readonly name: string }

/**
 * Writes a request that creates a link, initially down. The kernel loads the module for the link type if it is
 * available.
 */
export function encodeLinkCreation(writer: MessageWriter, link: LinkToCreate): void {
  writer.begin(rt.messageType.newLink, rt.messageFlag.create | rt.messageFlag.exclusive)
  writer.header('any', 0, 0, 0)
  writer.attributeText(rt.linkAttribute.name, link.name)
  if (link.type === 'bridge') writer.attributeBytes(rt.linkAttribute.address, link.mac)
  writer.attributeNested(rt.linkAttribute.linkInfo, () => {
    writer.attributeText(rt.linkKindAttribute, link.type)
    if (link.type !== 'vxlan') return
    writer.attributeNested(rt.linkDataAttribute, () => {
      writer.attributeBytes(rt.vxlanAttribute.port, Uint8Array.of(link.port >> 8, link.port))
      writer.attributeBytes(rt.vxlanAttribute.learning, Uint8Array.of(0))
      writer.attributeBytes(rt.vxlanAttribute.collectMetadata, Uint8Array.of(1))
      writer.attributeBytes(rt.vxlanAttribute.gpe, new Uint8Array())
    })
  })
}

export function encodeLinkRemoval(writer: MessageWriter, ifindex: number): void {
  writer.begin(rt.messageType.delLink)
  writer.header('any', ifindex, 0, 0)
}

/** Changes to a link. Absent properties stay as they are. */
export interface LinkAttributeChanges {
  readonly up?: true
  /**
   * The MAC address to set. Setting any address, even the current one, stops a bridge from adopting its ports'
   * addresses.
   */
  readonly mac?: Uint8Array
  /** The index of the bridge to attach the link to. */
  readonly master?: number
  readonly mtu?: number
  readonly isFiltered?: boolean
}

export function encodeLinkAttributeChanges(
  writer: MessageWriter,
  ifindex: number,
  { up, mac, master, mtu, isFiltered }: LinkAttributeChanges,
): void {
  const flags = up ? rt.linkFlagUp : 0
  writer.begin(rt.messageType.newLink)
  writer.header('any', ifindex, flags, flags)
  if (mac) writer.attributeBytes(rt.linkAttribute.address, mac)
  if (mtu) writer.attributeU32(rt.linkAttribute.mtu, mtu)
  if (master) writer.attributeU32(rt.linkAttribute.master, master)
  if (isFiltered !== undefined) {
    writer.attributeNested(rt.linkAttribute.linkInfo, () => {
      writer.attributeBytes(rt.linkKindAttribute, Buffer.from('bridge'))
      writer.attributeNested(rt.linkDataAttribute, () => {
        for (const flag of rt.bridgeNetfilterAttributes)
          writer.attributeBytes(flag, Uint8Array.of(Number(isFiltered)))
      })
    })
  }
}

function readCString(data: Buffer, from: number, end: number): string {
  const zero = data.indexOf(0, from)
  return data.toString('utf8', from, zero < 0 || zero > end ? end : zero)
}
