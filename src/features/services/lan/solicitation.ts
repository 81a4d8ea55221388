/** Makes the kernel send a single ARP request or neighbour solicitation, which needs no raw socket. */

import { createSocket } from 'node:dgram'
import { readAddressValue } from '../../../adapters/netlink/address-interner.ts'
import { decodeLinkMessage, encodeLinkQuery } from '../../../adapters/netlink/link-message.ts'
import type { MessageWriter } from '../../../adapters/netlink/message-writer.ts'
import { encodeNeighbourRequest } from '../../../adapters/netlink/neighbour-message.ts'
import {
  kernelErrorOf,
  NetlinkError,
  type NetlinkRequestSocket,
} from '../../../adapters/netlink/netlink-request-socket.ts'
import {
  decodeRouteLookupReply,
  encodeRouteLookup,
} from '../../../adapters/netlink/route-message.ts'
import * as rt from '../../../adapters/netlink/rtnetlink.ts'
import { type Address, address as addressOf, isLinkLocal } from '../../../core/ip/address.ts'
import { errorCodeOf } from '../../../ports/errors.ts'
import { triggerAddressFor } from '../core/lan/probe-rules.ts'

export interface Neighbour {
  readonly address: Address
  readonly ifindex: number
}

/**
 * The NTF_USE flag, which makes the kernel resolve a neighbour as if a packet were waiting. It is shifted by 16 bits
 * because `ndm_flags` follows `ndm_state` in the last 32-bit word of `struct ndmsg`.
 */
const ntfUseFlag = 1 << 16
const discardPort = 9

/** Solicits a placeholder address. Its neighbour entry is deleted at once, so that the kernel does not retry. */
export async function sendSolicitation(
  socket: NetlinkRequestSocket,
  placeholder: Neighbour,
): Promise<void> {
  if (placeholder.address.family === 6) {
    const trigger = { ...placeholder, address: triggerAddressFor(placeholder.address) }
    // Without a link-local address, the kernel accepts NTF_USE but sends nothing.
    if (!(await hasLinkLocalSource(socket, trigger))) await sendDatagram(socket, trigger)
  }
  let failure: string | undefined
  await socket.requestEach(
    ['use', 'remove'],
    (writer, action) =>
      action === 'use'
        ? writeSolicitation(writer, placeholder)
        : encodeNeighbourRequest(writer, 'delNeighbour', placeholder),
    (message) => {
      failure ??= kernelErrorOf(message)
    },
  )
  if (failure) throw new NetlinkError(failure, 'the kernel sends no probe')
}

/** Asks for the route's source, which also rules out a link-local address that is tentative or a duplicate. */
async function hasLinkLocalSource(
  socket: NetlinkRequestSocket,
  { address: destination, ifindex: oif }: Neighbour,
): Promise<boolean> {
  let hasSource = false
  await socket.request(
    (writer) => encodeRouteLookup(writer, { destination, oif, resultKind: 'route' }),
    (message) => {
      const at = decodeRouteLookupReply(message)?.preferredSourceOffset
      if (at) hasSource = isLinkLocal(addressOf(6, readAddressValue(message.data, 6, at)))
    },
  )
  return hasSource
}

async function sendDatagram(
  socket: NetlinkRequestSocket,
  { address, ifindex }: Neighbour,
): Promise<void> {
  let link = ''
  await socket.request(
    (writer) => encodeLinkQuery(writer, { ifindex }),
    (message) => {
      link = decodeLinkMessage(message)?.name ?? link
    },
  )
  // Node would ask the resolver about an address whose interface name has a character such as `_`.
  await using udp = createSocket({ type: 'udp6', lookup: (text, _, found) => found(null, text, 6) })
  const failure = await new Promise<Error | null>((resolve) =>
    udp.on('error', resolve).send('', discardPort, `${address.text}%${link}`, resolve),
  )
  if (failure)
    throw new NetlinkError(
      errorCodeOf(failure),
      `${link} has no link-local address, so each probe needs a packet to UDP port ${discardPort}, which this host refuses to send`,
    )
}

function writeSolicitation(writer: MessageWriter, { address, ifindex }: Neighbour): void {
  writer.begin(rt.messageType.newNeighbour, rt.messageFlag.create)
  writer.header(address.family, ifindex, ntfUseFlag)
  writer.attributeAddress(rt.neighbourAttribute.destination, address.family, address.value)
}
