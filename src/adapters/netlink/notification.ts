/** Decodes raw netlink notifications into `KernelChange` values for the agent's core. */

import type { KernelChange } from '../../core/kernel/route.ts'
import type { LinkDetails } from '../../ports/links.ts'
import { type AddressInterner, toLinkSummary } from './address-interner.ts'
import { decodeAddressMessage } from './address-message.ts'
import type { KernelNotification } from './kernel-notification-queue.ts'
import { decodeLinkMessage } from './link-message.ts'
import { type NetlinkMessage, walkMessages } from './message.ts'
import type { RelevantRouteFilter } from './relevant-route-filter.ts'
import { decodeRouteMessage } from './route-message.ts'
import { messageType } from './rtnetlink.ts'

interface SequencedChange {
  readonly change: KernelChange
  /** The netlink sequence number of the last route write that the agent made before `change` happened. */
  readonly seq: number
}

interface NotificationDeps {
  readonly interner: AddressInterner
  readonly filter: RelevantRouteFilter
  /** The protocol number that marks an address as added by this agent. */
  readonly protocol: number
  onLink(link: LinkDetails): void
}

export function decodeNotifications(
  notifications: readonly KernelNotification[],
  deps: NotificationDeps,
): SequencedChange[] {
  const notified: SequencedChange[] = []
  for (const { seq, bytes } of notifications) {
    walkMessages(bytes, (message) => {
      const change = decodeChange(message, deps)
      if (change) notified.push({ change, seq })
    })
  }
  return notified
}

function decodeChange(
  message: NetlinkMessage,
  { interner, filter, protocol, onLink }: NotificationDeps,
): KernelChange | undefined {
  const facts = decodeRouteMessage(message)
  if (facts) {
    // If the route is irrelevant to us, only count the change. Irrelevant routes get this far because the monitor
    // process does not know which routing tables are in use, and so forwards routes from every table.
    if (!filter.isRelevant(facts)) return { type: 'foreign-routes-changed', count: 1 }
    const route = interner.route(facts, filter)
    return { type: facts.removed ? 'route-removed' : 'route-added', route }
  }
  const bare = changeByMessageType.get(message.type)
  if (bare) return bare
  const link = decodeLinkMessage(message)
  if (link) {
    onLink(link)
    const { ifindex, name } = link
    return link.removed
      ? { type: 'link-removed', ifindex, name }
      : { type: 'link-changed', link: toLinkSummary(link) }
  }
  const address = decodeAddressMessage(message)
  if (!address) return undefined
  const type = address.removed ? 'address-removed' : 'address-added'
  return { type, address: interner.hostAddress(address, protocol) }
}

/** Notifications that need no decoding: the message type alone determines the change to report. */
const changeByMessageType: ReadonlyMap<number, KernelChange> = new Map([
  [messageType.newRule, { type: 'rules-changed' }],
  [messageType.delRule, { type: 'rules-changed' }],
  [messageType.newNexthop, { type: 'nexthop-objects-changed' }],
  [messageType.delNexthop, { type: 'nexthop-objects-changed' }],
  [messageType.newNetconf, { type: 'forwarding-changed' }],
  [messageType.delNetconf, { type: 'forwarding-changed' }],
])
