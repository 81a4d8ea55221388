/** Lists and removes conntrack entries over netlink. The socket must be opened with `netfilterSocketProtocol`. */

import type { Address, Family } from '../../core/ip/address.ts'
import { dumpObjects } from './dump.ts'
import { type NetlinkMessage, walkAttributes } from './message.ts'
import type { MessageWriter } from './message-writer.ts'
import type { NetlinkRequestSocket } from './netlink-request-socket.ts'
import { messageFlag, netlinkHeaderLength } from './rtnetlink.ts'

// From linux/netfilter/nfnetlink_conntrack.h.
const messageType = { get: 0x101, delete: 0x102, statistics: 0x105 } as const
const attribute = {
  original: 1,
  reply: 2,
  status: 3,
  id: 12,
  zone: 18,
  filter: 25,
  statusMask: 26,
} as const
const tupleAttribute = { addresses: 1, protocol: 2 } as const
const sourceAttribute = { 4: 1, 6: 3 }
const destinationAttribute = { 4: 2, 6: 4 }
const protocolNumberAttribute = 1
const filterOriginal = 1
const filterBySource = 1
const status = { seenReply: 2, destinationNat: 32, offloaded: 0x4000 } as const
const nestedFlag = 0x8000

export interface ConntrackEntry {
  readonly original: AddressPair
  /** The reply tuple, which shows the addresses after NAT. */
  readonly reply: AddressPair
  /** The IP protocol number, such as 6 for TCP. */
  readonly protocol: number
  readonly hasSeenReply: boolean
  /** True while a flowtable forwards the connection's packets. */
  readonly isOffloaded: boolean
}

type AddressPair = Readonly<Record<'from' | 'to', bigint>>

/** A kernel-side filter that shortens the dump. Older kernels ignore it. */
export interface ConntrackDumpFilter {
  readonly family: Family
  readonly from?: Address
  /** Selects only connections with destination NAT. */
  readonly isTranslated?: boolean
  readonly isOffloaded?: boolean
}

/**
 * The attributes that identify an entry: its reply tuple, id and zone. By the time of a deletion, a client may have
 * reused its port for a connection to another backend. That one has the same original tuple, and often the same id.
 */
type EntryKey = (readonly [type: number, value: Uint8Array])[]

/** Returns what `select` makes of each entry, except where that is undefined. */
export const dumpConntrackEntries = <T>(
  socket: NetlinkRequestSocket,
  filter: ConntrackDumpFilter,
  select: (connection: ConntrackEntry, key: EntryKey) => T | undefined,
): Promise<T[]> =>
  dumpObjects(
    socket,
    (writer) => encodeDumpRequest(writer, filter),
    (message) => {
      const { key, ...connection } = decodeEntry(message, filter.family)
      return select(connection, key)
    },
  )

export async function deleteConntrackEntries(
  socket: NetlinkRequestSocket,
  filter: ConntrackDumpFilter,
  shouldDelete: (connection: ConntrackEntry) => boolean,
): Promise<void> {
  const keys = await dumpConntrackEntries(socket, filter, (connection, key) =>
    shouldDelete(connection) ? key : undefined,
  )
  // Ignore errors, because an entry may have expired since the dump.
  await socket.requestEach(keys, (writer, key) => {
    writer.begin(messageType.delete)
    writer.header(filter.family)
    for (const [type, value] of key) writer.attributeBytes(type, value)
  })
}

/** Checks that the kernel supports conntrack over netlink. Rejects with EINVAL if it does not. */
export const requireConntrackSupport = (socket: NetlinkRequestSocket): Promise<void> =>
  socket.requestOrThrow('cannot read the statistics', (writer) => {
    writer.begin(messageType.statistics)
    writer.header(4)
  })

function encodeDumpRequest(
  writer: MessageWriter,
  { family, from, isTranslated, isOffloaded }: ConntrackDumpFilter,
): void {
  writer.begin(messageType.get, messageFlag.dump)
  writer.header(family)
  const bits = (isTranslated ? status.destinationNat : 0) | (isOffloaded ? status.offloaded : 0)
  for (const type of bits === 0 ? [] : [attribute.status, attribute.statusMask])
    writer.attributeBytes(type, Uint8Array.of(0, 0, bits >> 8, bits & 0xff))
  // Filter by source address only for IPv4. Some kernels invert an IPv6 filter, and return the entries that do not
  // match.
  if (from?.family !== 4) return
  writer.attributeNested(attribute.original | nestedFlag, () =>
    writer.attributeNested(tupleAttribute.addresses | nestedFlag, () =>
      writer.attributeAddress(sourceAttribute[4], 4, from.value),
    ),
  )
  writer.attributeNested(attribute.filter | nestedFlag, () =>
    writer.attributeU32(filterOriginal, filterBySource),
  )
}

function decodeEntry(
  { view, data, start, end }: NetlinkMessage,
  family: Family,
): ConntrackEntry & { key: EntryKey } {
  const original = { from: -1n, to: -1n }
  const reply = { from: -1n, to: -1n }
  const entry = {
    original,
    reply,
    protocol: 0,
    hasSeenReply: false,
    isOffloaded: false,
    key: [] as EntryKey,
  }
  const readTuple = (ends: typeof original, place: Record<'from' | 'end', number>): void =>
    walkAttributes(view, place, (part, from, partEnd) =>
      walkAttributes(view, { from, end: partEnd }, (type, at, until) => {
        if (part === tupleAttribute.protocol && type === protocolNumberAttribute)
          entry.protocol = view.getUint8(at)
        if (part !== tupleAttribute.addresses) return
        const value = BigInt(`0x${data.toString('hex', at, until)}`)
        if (type === sourceAttribute[family]) ends.from = value
        if (type === destinationAttribute[family]) ends.to = value
      }),
    )
  walkAttributes(view, { from: start + netlinkHeaderLength + 4, end }, (type, at, until) => {
    if (type === attribute.status) {
      entry.hasSeenReply = (view.getUint32(at) & status.seenReply) !== 0
      entry.isOffloaded = (view.getUint32(at) & status.offloaded) !== 0
    }
    if (type === attribute.zone || type === attribute.id)
      entry.key.push([type, Buffer.from(data.subarray(at, until))])
    if (type === attribute.original) readTuple(original, { from: at, end: until })
    if (type !== attribute.reply) return
    entry.key.push([type | nestedFlag, Buffer.from(data.subarray(at, until))])
    readTuple(reply, { from: at, end: until })
  })
  return entry
}
