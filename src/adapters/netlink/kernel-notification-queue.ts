/** A bounded queue that keeps the latest notification about each route, link or address until the core reads it. */

import { decodeAddressMessage } from './address-message.ts'
import { decodeLinkMessage } from './link-message.ts'
import type { NetlinkMessage } from './message.ts'
import { decodeRouteMessage } from './route-message.ts'
import { messageFlag, messageType, netlinkHeaderLength } from './rtnetlink.ts'

/**
 * The maximum number of queued notifications, about 2 MiB in total. At this limit all of them are dropped and reported
 * as lost, because rereading the kernel's state is cheaper than processing them.
 */
const queueSizeMax = 16_384

export interface KernelNotification {
  /**
   * The sequence number of the agent's last route write before this notification. A write with a later sequence number
   * happened after the notification.
   */
  readonly seq: number
  readonly bytes: Buffer
}

export interface NotificationBatch {
  /** True if notifications were lost before this batch. */
  readonly lost: boolean
  /** The monitor process has seen the agent's own route writes up to this netlink sequence number. */
  readonly seq: number
  /** The number of changes to routes that do not concern the agent. */
  readonly foreignCount: number
  /** The notifications, in the order in which the kernel sent them. */
  readonly notifications: readonly KernelNotification[]
}

export class KernelNotificationQueue {
  /** The pending notification for each kernel object, oldest first. */
  readonly #pending = new Map<string, KernelNotification>()
  /** The last known state of each link. */
  readonly #linkStates = new Map<number, string>()
  #lost = false
  #foreignCount = 0
  #seq = 0
  #lastTakenSeq = 0

  /**
   * Stops waiting for notifications of our own route writes up to sequence number `seq`. Call it when they will never
   * come.
   */
  skipOwnWritesUpTo(seq: number): void {
    // Advance only if `seq` is newer. `| 0` keeps the comparison correct when the 32-bit numbers wrap around.
    if (((seq - this.#seq) | 0) > 0) this.#seq = seq
  }

  /**
   * Discards the pending notifications and the known link states, which are unreliable after notifications were lost.
   */
  clear(): void {
    this.#pending.clear()
    this.#linkStates.clear()
  }

  offer(message: NetlinkMessage): void {
    switch (message.type) {
      case messageType.newRoute:
      case messageType.delRoute:
        return this.#offerRoute(message)
      case messageType.newLink:
      case messageType.delLink:
        return this.#offerLink(message)
      case messageType.newAddress:
      case messageType.delAddress:
        return this.#offerAddress(message)
      case messageType.newRule:
      case messageType.delRule:
      case messageType.newNexthop:
      case messageType.delNexthop:
      case messageType.newNetconf:
      case messageType.delNetconf:
        // For the message types above, the agent needs to know only that a change happened, not its details. Keep just
        // one message per type.
        return this.#enqueue(`type ${message.type}`, message)
      case messageType.noop:
        this.#foreignCount += message.seq
    }
  }

  get hasPending(): boolean {
    return (
      this.#lost ||
      this.#pending.size > 0 ||
      this.#foreignCount > 0 ||
      this.#seq !== this.#lastTakenSeq
    )
  }

  /**
   * Empties the queue and returns its notifications. The result also says whether any were lost, and counts the route
   * changes that did not concern the agent.
   */
  takeBatch(): NotificationBatch {
    const batch: NotificationBatch = {
      lost: this.#lost,
      seq: this.#seq,
      foreignCount: this.#foreignCount,
      notifications: [...this.#pending.values()],
    }
    this.#lost = false
    this.#foreignCount = 0
    this.#lastTakenSeq = this.#seq
    this.#pending.clear()
    return batch
  }

  #offerRoute(message: NetlinkMessage): void {
    // A header-only message is the notification of one of our own route writes. The monitor process strips the body,
    // because we need only the sequence number.
    if (message.end - message.start === netlinkHeaderLength) {
      this.#seq = message.seq
      return
    }
    const facts = decodeRouteMessage(message)
    if (facts === undefined) return
    const { family, length, metric, protocol, type, oif, table, destinationOffset, gatewayOffset } =
      facts
    const bytes = family === 4 ? 4 : 16
    const textAt = (at: number) => (at === 0 ? '' : message.data.toString('latin1', at, at + bytes))
    const identity = `${family}/${length}/${table}/${metric}/${protocol}/${type}/${oif}/${textAt(destinationOffset)}/${textAt(gatewayOffset)}`
    if ((message.flags & messageFlag.replace) === 0) return this.#enqueue(identity, message)
    // Queue a "route replaced" notification under its own key, so that a later notification about the same route
    // cannot overwrite it.
    this.#pending.delete(identity)
    this.#enqueue(`${identity}=`, message)
  }

  #offerLink(message: NetlinkMessage): void {
    const link = decodeLinkMessage(message)
    if (link === undefined) return
    const { ifindex, removed, up, carrier, name, master, mtu } = link
    const state = removed ? 'removed' : up ? (carrier ? 'up' : 'up, no carrier') : 'down'
    const known = `${state} ${name} ${master} ${mtu}`
    if (this.#linkStates.get(ifindex) === known) return
    if (removed) this.#linkStates.delete(ifindex)
    else this.#linkStates.set(ifindex, known)
    // Keep the latest message for each link state. A link loses its routes when it goes down, so a later "up" must not
    // hide the "down".
    this.#enqueue(`link ${ifindex} ${state}`, message)
  }

  #offerAddress(message: NetlinkMessage): void {
    const facts = decodeAddressMessage(message)
    if (facts === undefined) return
    const { ifindex, length, family, addressOffset, removed } = facts
    const text = message.data.toString(
      'hex',
      addressOffset,
      addressOffset + (family === 4 ? 4 : 16),
    )
    // Include `removed` in the key, so that re-adding an address does not overwrite its queued removal. The agent must
    // see the removal, because the kernel deletes routes along with an address.
    this.#enqueue(`address ${ifindex} ${text}/${length} ${removed}`, message)
  }

  #enqueue(key: string, { data, start, end }: NetlinkMessage): void {
    if (this.#lost) return
    this.#pending.delete(key)
    if (this.#pending.size >= queueSizeMax) {
      this.#pending.clear()
      this.#lost = true
      return
    }
    // Copy the message, so that it does not keep the much larger datagram buffer alive.
    this.#pending.set(key, { seq: this.#seq, bytes: Buffer.from(data.subarray(start, end)) })
  }
}
