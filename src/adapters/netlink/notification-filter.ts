/**
 * Decides which of the kernel's netlink notifications the monitor process passes on to the agent. The C version of the
 * monitor, native/starling-monitor.c, applies the same rules.
 */

import type { NetlinkMessage } from './message.ts'
import type { NetlinkMonitorConfig } from './monitor-config.ts'
import { type DecodedRouteMessage, decodeRouteMessage } from './route-message.ts'
import { messageType, netlinkHeaderLength } from './rtnetlink.ts'
import { RelevantRouteFilter } from './scope.ts'

/**
 * The monitor does not report the agent's own route writes one by one. It sends one short summary for up to this many
 * writes.
 */
const ownHeldMax = 64

export class NotificationFilter {
  #ownPort = 0
  #filter: RelevantRouteFilter | undefined
  #own: Buffer | undefined
  #ownHeld = 0
  #foreign = 0

  set order({ ownPort, scope, watched }: NetlinkMonitorConfig) {
    this.#ownPort = ownPort
    this.#filter = new RelevantRouteFilter(scope)
    for (const key of watched) this.#filter.watch(key)
  }

  get hasForeign(): boolean {
    return this.#foreign > 0
  }

  takeForeign(): number {
    const foreign = this.#foreign
    this.#foreign = 0
    return foreign
  }

  /**
   * Filters one kernel notification, and returns the messages to pass on to the agent. Notifications of our own route
   * writes are held back and combined into a summary. Any pending summary is sent ahead of the next message.
   */
  offer(message: NetlinkMessage): readonly Buffer[] {
    const { data, type, start, end } = message
    const isRoute = type === messageType.newRoute || type === messageType.delRoute
    if (isRoute && message.port === this.#ownPort) {
      this.#own = headerOf(message)
      this.#ownHeld += 1
      return this.#ownHeld < ownHeldMax ? [] : this.#takeOwn()
    }
    if (isRoute && !this.#concerns(message)) return []
    return [...this.#takeOwn(), whole(data.subarray(start, end))]
  }

  #takeOwn(): Buffer[] {
    const own = this.#own
    this.#own = undefined
    this.#ownHeld = 0
    return own ? [own] : []
  }

  #concerns(message: NetlinkMessage): boolean {
    const facts = decodeRouteMessage(message)
    if (facts === undefined) return false
    if (this.#filter?.admits(facts)) return true
    if (!isLinkLocal(facts)) this.#foreign += 1
    return false
  }
}

/** Builds a message that is only a netlink header. The monitor process uses this form for its control messages. */
export function headerOnlyMessage(type: number, { seq = 0, port = 0 } = {}): Buffer {
  const bytes = Buffer.alloc(netlinkHeaderLength)
  bytes.writeUInt32LE(netlinkHeaderLength, 0)
  bytes.writeUInt16LE(type, 4)
  bytes.writeUInt32LE(seq, 8)
  bytes.writeUInt32LE(port, 12)
  return bytes
}

const headerOf = ({ type, seq, port }: NetlinkMessage): Buffer =>
  headerOnlyMessage(type, { seq, port })

/**
 * Copies a message and pads it to a multiple of 4 bytes. Also corrects the length field, in case the message was
 * truncated.
 */
function whole(message: Buffer): Buffer {
  const bytes = Buffer.alloc((message.length + 3) & ~3)
  message.copy(bytes)
  bytes.writeUInt32LE(message.length, 0)
  return bytes
}

/**
 * True for an IPv6 link-local route. Notifications about these routes are ignored, because every container's interface
 * has one. The agent learns of the changes that matter from address notifications instead.
 */
const isLinkLocal = ({ family, destinationAt, message }: DecodedRouteMessage): boolean =>
  family === 6 &&
  destinationAt !== 0 &&
  message.data[destinationAt] === 0xfe &&
  ((message.data[destinationAt + 1] ?? 0) & 0xc0) === 0x80
