/**
 * Decodes netlink messages. They use the host's byte order, which is little-endian on all platforms of the netlink
 * library (x64, arm64, arm, ia32).
 */

import { netlinkHeaderLength } from './rtnetlink.ts'

export interface NetlinkMessage {
  readonly data: Buffer
  readonly view: DataView
  readonly type: number
  readonly flags: number
  readonly seq: number
  readonly port: number
  /** The offset of the message's netlink header in `data`. */
  readonly start: number
  readonly end: number
}

/** Calls `visit` for each message. Stops at malformed data. */
export function walkMessages(data: Buffer, visit: (message: NetlinkMessage) => void): void {
  const view = viewOf(data)
  let start = 0
  while (start + netlinkHeaderLength <= data.length) {
    const length = view.getUint32(start, true)
    if (length < netlinkHeaderLength) return
    visit({
      data,
      view,
      type: view.getUint16(start + 4, true),
      flags: view.getUint16(start + 6, true),
      seq: view.getUint32(start + 8, true),
      port: view.getUint32(start + 12, true),
      start,
      // Pass on a truncated message instead of dropping it. Long link notifications may be cut off, but only their
      // beginning is needed.
      end: Math.min(start + length, data.length),
    })
    start += (length + 3) & ~3
  }
}

/** Calls `visit` with the type, start and end of each attribute. */
export function walkAttributes(
  view: DataView,
  { from, end }: { readonly from: number; readonly end: number },
  visit: (type: number, at: number, end: number) => void,
): void {
  let at = from
  while (at + 4 <= end) {
    const length = view.getUint16(at, true)
    if (length < 4 || at + length > end) return
    visit(view.getUint16(at + 2, true) & 0x3fff, at + 4, at + length)
    at += (length + 3) & ~3
  }
}

/** Returns the positive errno of an error message, or 0 for an acknowledgement. */
export const errnoOf = (message: NetlinkMessage): number =>
  -message.view.getInt32(message.start + netlinkHeaderLength, true)

export const viewOf = (bytes: Uint8Array): DataView =>
  new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength)
