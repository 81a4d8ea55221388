/**
 * Reads the elements of an nftables set over netlink, which is cheaper than spawning nft. Needs a
 * `netfilterSocketProtocol` socket.
 */

import { dumpObjects } from './dump.ts'
import { type NetlinkMessage, walkAttributes } from './message.ts'
import type { NetlinkRequestSocket } from './netlink-request-socket.ts'
import { messageFlag, netlinkHeaderLength } from './rtnetlink.ts'

// From linux/netfilter/nf_tables.h.
const familyNumber = { inet: 1, arp: 3 } as const
const getElementsMessageType = 0xa0d
const attribute = { table: 1, set: 2, elements: 3, key: 1, expiration: 5 } as const

interface SetElement {
  readonly key: Buffer
  /** The time until the element expires. */
  readonly expiresInMs: number
}

/** Rejects with ENOENT if the set is missing. */
export async function dumpSetElements(
  socket: NetlinkRequestSocket,
  { family, table, set }: { family: keyof typeof familyNumber; table: string; set: string },
): Promise<SetElement[]> {
  const batches = await dumpObjects(
    socket,
    (writer) => {
      writer.begin(getElementsMessageType, messageFlag.dump)
      writer.u8(familyNumber[family], 0, 0, 0)
      writer.attributeText(attribute.table, table)
      writer.attributeText(attribute.set, set)
    },
    decodeSetElements,
  )
  return batches.flat()
}

function decodeSetElements(message: NetlinkMessage): SetElement[] {
  const { view, start, end } = message
  const found: SetElement[] = []
  walkAttributes(view, { from: start + netlinkHeaderLength + 4, end }, (type, from, until) => {
    if (type !== attribute.elements) return
    walkAttributes(view, { from, end: until }, (_, at, elementEnd) => {
      found.push(decodeSetElement(message, { from: at, end: elementEnd }))
    })
  })
  return found
}

function decodeSetElement(
  { view, data }: NetlinkMessage,
  byteRange: Record<'from' | 'end', number>,
): SetElement {
  const element = { key: Buffer.alloc(0), expiresInMs: 0 }
  walkAttributes(view, byteRange, (type, from, end) => {
    if (type === attribute.expiration) element.expiresInMs = Number(view.getBigUint64(from))
    if (type !== attribute.key) return
    walkAttributes(view, { from, end }, (_, at, until) => {
      element.key = Buffer.from(data.subarray(at, until))
    })
  })
  return element
}
