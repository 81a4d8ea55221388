/**
 * Decides which of the kernel's netlink notifications the monitor process passes on to the agent. The C version of the
 * monitor, native/starling-monitor.c, applies the same rules.
 */

import type { NetlinkMessage } from './message.ts'
import type { NetlinkMonitorConfig } from './monitor-config.ts'
import { RelevantRouteFilter } from './relevant-route-filter.ts'
import { type DecodedRouteMessage, decodeRouteMessage } from './route-message.ts'
import { messageType, netlinkHeaderLength } from './rtnetlink.ts'

/**
 * The monitor does not report the agent's own route writes one by one. It sends one short summary for up to this many
 * writes.
 */
const ownWritesPerSummaryMax = 64

export class NotificationFilter {
  #ownPort = 0
  #filter: RelevantRouteFilter | undefined
  #pendingSummary: Buffer | undefined
  #heldOwnWrites = 0
  #foreignCount = 0

  set config({ ownPort, scope, watched }: NetlinkMonitorConfig) {
    this.#ownPort = ownPort
    this.#filter = new RelevantRouteFilter(scope)
    for (const key of watched) this.#filter.watch(key)
  }

  get hasForeignChanges(): boolean {
    return this.#foreignCount > 0
  }

  takeForeignCount(): number {
    const foreign = this.#foreignCount
    this.#foreignCount = 0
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
      this.#pendingSummary = headerOf(message)
      this.#heldOwnWrites += 1
      return this.#heldOwnWrites < ownWritesPerSummaryMax ? [] : this.#takeSummary()
    }
    if (isRoute && !this.#admitOrCountRoute(message)) return []
    return [...this.#takeSummary(), copyPadded(data.subarray(start, end))]
  }

  #takeSummary(): Buffer[] {
    const own = this.#pendingSummary
    this.#pendingSummary = undefined
    this.#heldOwnWrites = 0
    return own ? [own] : []
  }

  #admitOrCountRoute(message: NetlinkMessage): boolean {
    const facts = decodeRouteMessage(message)
    if (facts === undefined) return false
    if (this.#filter?.isRelevant(facts)) return true
    if (!isLinkLocal(facts)) this.#foreignCount += 1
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
function copyPadded(message: Buffer): Buffer {
  const bytes = Buffer.alloc((message.length + 3) & ~3)
  message.copy(bytes)
  bytes.writeUInt32LE(message.length, 0)
  return bytes
}

/**
 * True for an IPv6 link-local route. Notifications about these routes are ignored, because every container's interface
 * has one. The agent learns of the changes that matter from address notifications instead.
 */
const isLinkLocal = ({ family, destinationOffset, message }: DecodedRouteMessage): boolean =>
  family === 6 &&
  destinationOffset !== 0 &&
  message.data[destinationOffset] === 0xfe &&
  ((message.data[destinationOffset + 1] ?? 0) & 0xc0) === 0x80
