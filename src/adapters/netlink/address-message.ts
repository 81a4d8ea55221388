/** Decodes and encodes rtnetlink messages about interface addresses. */

import { type NetlinkMessage, walkAttributes } from './message.ts'
import type { MessageWriter } from './message-writer.ts'
import {
  addressAttribute,
  addressFamilyNumbers,
  addressFlag,
  ipVersionFromAddressFamily,
  messageFlag,
  messageType,
  netlinkHeaderLength,
  routeScope,
} from './rtnetlink.ts'

const addressHeaderBytes = 8

export interface DecodedAddressMessage {
  readonly message: NetlinkMessage
  readonly removed: boolean
  readonly family: 4 | 6
  readonly ifindex: number
  readonly length: number
  readonly flags: number
  readonly scope: number
  /** The protocol number of the program that added the address, or 0 if the kernel does not report it. */
  readonly protocol: number
  /** Position of the address in `message.data`. */
  readonly addressOffset: number
}

export function decodeAddressMessage(message: NetlinkMessage): DecodedAddressMessage | undefined {
  if (message.type !== messageType.newAddress && message.type !== messageType.delAddress) {
    return undefined
  }
  const { view } = message
  const at = message.start + netlinkHeaderLength
  if (at + addressHeaderBytes > message.end) return undefined
  const family = ipVersionFromAddressFamily(view.getUint8(at))
  if (family === undefined) return undefined
  let local = 0
  let address = 0
  let flags = view.getUint8(at + 2)
  let protocol = 0
  walkAttributes(view, { from: at + addressHeaderBytes, end: message.end }, (type, from) => {
    if (type === addressAttribute.local) local = from
    if (type === addressAttribute.address) address = from
    if (type === addressAttribute.flags) flags = view.getUint32(from, true)
    if (type === addressAttribute.protocol) protocol = view.getUint8(from)
  })
  // Prefer IFA_LOCAL, because on a point-to-point link IFA_ADDRESS is the remote end. IFA_LOCAL is absent if both are
  // the same.
  const addressOffset = local || address
  if (addressOffset === 0) return undefined
  return {
    message,
    removed: message.type === messageType.delAddress,
    family,
    ifindex: view.getUint32(at + 4, true),
    length: view.getUint8(at + 1),
    flags,
    scope: view.getUint8(at + 3),
    protocol,
    addressOffset,
  }
}

export interface AddressWriteRequest {
  readonly family: 4 | 6
  readonly value: bigint
  readonly length: number
  readonly ifindex: number
  /** The protocol number that marks the address as added by this agent. Old kernels ignore it. */
  readonly protocol: number
  /**
   * Marks a special-purpose address, for which the kernel adds no prefix route:
   * - `source` may be the source address of any packet.
   * - `hidden` may be a source address only on its own interface.
   * - `floating` may be a source address only if its interface has no older address.
   */
  readonly role?: 'source' | 'hidden' | 'floating'
  /** The lifetime of a floating IP address. The kernel removes the address after this time, unless we add it again. */
  readonly lifetimeMs?: number
}

export function encodeAddressChange(
  writer: MessageWriter,
  action: 'add' | 'remove',
  address: AddressWriteRequest,
): void {
  const adding = action === 'add'
  const { lifetimeMs = 0 } = address
  writer.begin(
    adding ? messageType.newAddress : messageType.delAddress,
    adding ? messageFlag.create | (lifetimeMs ? messageFlag.replace : messageFlag.exclusive) : 0,
  )
  const scope = address.role === 'hidden' ? routeScope.link : routeScope.universe
  writer.u8(addressFamilyNumbers[address.family], address.length, 0, scope)
  writer.u32(address.ifindex)
  writer.attributeAddress(addressAttribute.local, address.family, address.value)
  writer.attributeAddress(addressAttribute.address, address.family, address.value)
  if (adding) writer.attributeBytes(addressAttribute.protocol, Uint8Array.of(address.protocol))
  // Disable duplicate address detection. It would keep the address unusable until the link has carrier, and a bridge
  // without ports has no carrier.
  if (adding && address.family === 6) {
    const routeless = address.role ? addressFlag.noPrefixRoute : 0
    writer.attributeU32(addressAttribute.flags, addressFlag.noDuplicateDetection | routeless)
  }
  const isDeprecated =
    address.role === 'floating' || (address.role === 'hidden' && address.family === 6)
  if (!adding || !isDeprecated) return
  // Mark the address as deprecated, so that the kernel avoids it as a source address. The fields of struct
  // ifa_cacheinfo start with the preferred lifetime (0) and the valid lifetime in seconds.
  const lifetimes = Uint32Array.of(0, lifetimeMs / 1_000 || 0xffff_ffff, 0, 0)
  writer.attributeBytes(addressAttribute.lifetimes, new Uint8Array(lifetimes.buffer))
}
