/** Reads nftables sets over netlink, which is cheaper than spawning nft. */

import { dumpObjects } from './dump.ts'
import { type NetlinkMessage, walkAttributes } from './message.ts'
import type { NetlinkRequestEncoder } from './message-writer.ts'
import { NetlinkRequestSocket } from './netlink-request-socket.ts'
import {
  messageFlag,
  netfilterSocketProtocol,
  netlinkHeaderLength,
  nftFamilyNames,
  nftFamilyNumbers,
} from './rtnetlink.ts'

// From linux/netfilter/nf_tables.h.
const messageType = { getSet: 0xa0a, getElements: 0xa0d } as const
const attribute = { table: 1, set: 2, elements: 3, setFlags: 3, key: 1, expiration: 5 } as const
const setFlag = { anonymous: 1, interval: 4, map: 8 } as const

export interface SetName {
  readonly family: keyof typeof nftFamilyNumbers
  readonly table: string
  readonly set: string
}

interface SetElement {
  readonly key: Buffer
  /** The time until the element expires. */
  readonly expiresInMs: number
}

export const openNetfilterSocket = (): NetlinkRequestSocket =>
  new NetlinkRequestSocket(32_768, { protocol: netfilterSocketProtocol })

/** Rejects with ENOENT if the set is missing. */
export async function dumpSetElements(
  socket: NetlinkRequestSocket,
  name: SetName,
): Promise<SetElement[]> {
  return (await dumpObjects(socket, encoderForElementsOf(name), decodeSetElements)).flat()
}

export interface MeasuredSet extends SetName {
  readonly isMap: boolean
  readonly hasIntervals: boolean
  readonly isLarge: boolean
}

/** A range takes two elements in the kernel. */
const elementsOfSmallSetMax = 2_002

/**
 * Finds out which of the wanted sets are large, at a cost that does not depend on their size. Returns none if the kernel
 * cannot be asked, so that the caller's next nft command reports why.
 */
export async function measureSets(
  isWanted: (set: Omit<MeasuredSet, 'isLarge'>) => boolean,
): Promise<MeasuredSet[]> {
  const measured: MeasuredSet[] = []
  for (const set of (await listNamedSets().catch(() => [])).filter(isWanted))
    measured.push({ ...set, isLarge: await isLarge(set) })
  return measured
}

async function listNamedSets(): Promise<Omit<MeasuredSet, 'isLarge'>[]> {
  const socket = openNetfilterSocket()
  const request: NetlinkRequestEncoder = (writer) => {
    writer.begin(messageType.getSet, messageFlag.dump)
    writer.u32(0)
  }
  return dumpObjects(socket, request, decodeNamedSet).finally(() => socket.close())
}

function decodeNamedSet({
  data,
  view,
  start,
  end,
}: NetlinkMessage): Omit<MeasuredSet, 'isLarge'> | undefined {
  const family = nftFamilyNames.get(view.getUint8(start + netlinkHeaderLength))
  const name = { table: '', set: '' }
  let flags = 0
  walkAttributes(view, { from: start + netlinkHeaderLength + 4, end }, (type, at, until) => {
    if (type === attribute.table) name.table = data.toString('utf8', at, until - 1)
    if (type === attribute.set) name.set = data.toString('utf8', at, until - 1)
    if (type === attribute.setFlags) flags = view.getUint32(at)
  })
  if (!family || flags & setFlag.anonymous) return undefined
  const has = (flag: number) => (flags & flag) !== 0
  return { ...name, family, isMap: has(setFlag.map), hasIntervals: has(setFlag.interval) }
}

/** Each set gets a socket of its own, because only closing the socket ends a dump early. */
async function isLarge(name: SetName): Promise<boolean> {
  const socket = openNetfilterSocket()
  let count = 0
  const countElements = (message: NetlinkMessage): void => {
    count += decodeSetElements(message).length
    if (count > elementsOfSmallSetMax) void socket.close()
  }
  // The request rejects once its socket is closed.
  await socket.request(encoderForElementsOf(name), countElements).catch(() => undefined)
  await socket.close()
  return count > elementsOfSmallSetMax
}

const encoderForElementsOf =
  ({ family, table, set }: SetName): NetlinkRequestEncoder =>
  (writer) => {
    writer.begin(messageType.getElements, messageFlag.dump)
    writer.u8(nftFamilyNumbers[family], 0, 0, 0)
    writer.attributeText(attribute.table, table)
    writer.attributeText(attribute.set, set)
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
