/** Tests how notifications are queued for the agent and merged. Needs no kernel. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { AddressInterner } from '../../../src/adapters/netlink/address-interner.ts'
import { encodeAddressChange } from '../../../src/adapters/netlink/address-message.ts'
import {
  KernelNotificationQueue,
  type NotificationBatch,
} from '../../../src/adapters/netlink/kernel-notification-queue.ts'
import {
  decodeLinkMessage,
  encodeLinkAttributeChanges,
} from '../../../src/adapters/netlink/link-message.ts'
import { walkMessages } from '../../../src/adapters/netlink/message.ts'
import { MessageWriter } from '../../../src/adapters/netlink/message-writer.ts'
import { decodeNotifications } from '../../../src/adapters/netlink/notification.ts'
import {
  headerOnlyMessage,
  NotificationFilter,
} from '../../../src/adapters/netlink/notification-filter.ts'
import {
  prefixToMapKey,
  RelevantRouteFilter,
  serializeRoutesOfInterest,
} from '../../../src/adapters/netlink/relevant-route-filter.ts'
import { encodeRouteChange } from '../../../src/adapters/netlink/route-message.ts'
import { messageType } from '../../../src/adapters/netlink/rtnetlink.ts'
import { parseAddressOrThrow, parsePrefixOrThrow, routesOfInterestInTests } from './host.ts'

const ownPort = 77

interface Reported {
  readonly type: 'add' | 'remove'
  readonly prefix?: string
  readonly via?: string
  readonly protocol?: number
  readonly table?: number
  readonly replace?: boolean
  readonly port?: number
  readonly seq?: number
}

/** A notification looks like the request for the change that it reports. */
function route(reported: Reported): Buffer {
  const writer = new MessageWriter(128)
  const key = { prefix: parsePrefixOrThrow(reported.prefix ?? '172.16.4.0/22'), metric: 0 }
  const nextHop = parseAddressOrThrow(reported.via ?? '10.0.1.71')
  const target = { type: 'via', nextHop, ifindex: 3 } as const
  writer.seq = reported.seq ?? 0
  encodeRouteChange(
    writer,
    reported.type === 'add' ? { type: 'add', key, target } : { type: 'remove', key },
    {
      table: reported.table ?? routesOfInterestInTests.table,
      protocol: reported.protocol ?? 4,
    },
  )
  const bytes = Buffer.from(writer.bytes)
  bytes.writeUInt16LE(reported.replace ? 0x100 : 0x400, 6)
  bytes.writeUInt32LE(reported.port ?? 0, 12)
  // A request to remove a route has no type, but the notification about it does.
  bytes.writeUInt8(1, 16 + 7)
  return bytes
}

function address(action: 'add' | 'remove', text: string): Buffer {
  const writer = new MessageWriter(128)
  const { family, value } = parseAddressOrThrow(text)
  encodeAddressChange(writer, action, { family, value, length: 24, ifindex: 3, protocol: 83 })
  return Buffer.from(writer.bytes)
}

function link(state: 'up' | 'down'): Buffer {
  return linkWith(state === 'up' ? 1 : 0)
}

function linkWith(flags: number, mtu = 1500): Buffer {
  const writer = new MessageWriter(128)
  encodeLinkAttributeChanges(writer, 3, { up: true, mtu })
  const bytes = Buffer.from(writer.bytes)
  bytes.writeUInt32LE(flags, 16 + 8)
  return bytes
}

/** Passes notifications from the reader to the queue. */
class GatewayProbe {
  readonly #filter = new NotificationFilter()
  readonly #queue = new KernelNotificationQueue()

  watch(watched: readonly string[]): void {
    this.#filter.config = {
      ownPort,
      readsRoutes: true,
      scope: serializeRoutesOfInterest(routesOfInterestInTests),
      watched,
    }
  }

  offer(...messages: Buffer[]): void {
    for (const bytes of messages) {
      walkMessages(bytes, (message) => {
        for (const passed of this.#filter.offer(message)) this.#pass(passed)
      })
    }
  }

  take(): NotificationBatch {
    if (this.#filter.hasForeignChanges) {
      this.#pass(headerOnlyMessage(messageType.noop, { seq: this.#filter.takeForeignCount() }))
    }
    return this.#queue.takeBatch()
  }

  get hasNews(): boolean {
    return this.#queue.hasPending
  }

  #pass(bytes: Buffer): void {
    walkMessages(bytes, (message) => this.#queue.offer(message))
  }
}

function hopsOf(...messages: Buffer[]): GatewayProbe {
  const way = new GatewayProbe()
  way.watch([])
  way.offer(...messages)
  return way
}

function textsOf(batch: NotificationBatch, watched: readonly string[] = []): string[] {
  const { protocol } = routesOfInterestInTests
  const filter = new RelevantRouteFilter(serializeRoutesOfInterest(routesOfInterestInTests))
  for (const key of watched) filter.watch(key)
  return decodeNotifications(batch.notifications, {
    interner: new AddressInterner(),
    filter,
    protocol,
    onLink: () => undefined,
  }).map(({ change, seq }) => {
    if (change.type === 'route-added' || change.type === 'route-removed') {
      const { prefix, target, owned } = change.route
      const hop = target.type === 'via' ? ` ${target.nextHop.text}` : ''
      return `${seq} ${change.type} ${prefix.text}${hop}${owned ? ' owned' : ''}`
    }
    if (change.type === 'link-changed') return `${seq} link ${change.link.up ? 'up' : 'down'}`
    if (change.type === 'link-removed') return `${seq} link removed`
    if ('address' in change) return `${seq} ${change.type} ${change.address.address.text}`
    return `${seq} ${change.type}`
  })
}

test('routes outside the interest are counted, but not link-local ones', () => {
  const way = hopsOf(
    route({ type: 'add', prefix: '172.0.0.0/8' }),
    route({ type: 'add', prefix: '0.0.0.0/0' }),
    route({ type: 'add', prefix: '172.32.0.0/24' }),
    route({ type: 'add', prefix: 'fd00:11::/64', via: 'fd00:1::1' }),
    route({ type: 'add', prefix: 'fe80::/64', via: 'fd00:1::1' }),
  )
  assert.equal(way.hasNews, false)
  assert.equal(way.take().foreignCount, 4)
  assert.equal(way.take().foreignCount, 0)
})

test('a route equal to or inside the interest is kept, and an owned one anywhere', () => {
  const way = hopsOf(
    route({ type: 'add', prefix: '172.16.0.0/12' }),
    route({ type: 'add', prefix: '172.31.255.255/32' }),
    route({ type: 'add', prefix: 'fd00:10:ff:1::/64', via: 'fd00:1::1' }),
    route({ type: 'add', prefix: '192.168.0.0/16', protocol: routesOfInterestInTests.protocol }),
  )
  assert.deepEqual(textsOf(way.take()), [
    '0 route-added 172.16.0.0/12 10.0.1.71',
    '0 route-added 172.31.255.255/32 10.0.1.71',
    '0 route-added fd00:10:ff:1::/64 fd00:1::1',
    '0 route-added 192.168.0.0/16 10.0.1.71 owned',
  ])
})

test('a watched prefix is kept even outside the interest', () => {
  const way = hopsOf()
  way.watch([prefixToMapKey(parsePrefixOrThrow('192.168.7.0/24'))])
  way.offer(
    route({ type: 'remove', prefix: '192.168.7.0/24' }),
    route({ type: 'remove', prefix: '192.168.7.0/25' }),
  )
  const key = prefixToMapKey(parsePrefixOrThrow('192.168.7.0/24'))
  assert.deepEqual(textsOf(way.take(), [key]), ['0 route-removed 192.168.7.0/24'])
})

test('a route in another table is kept, because a rule may lead there', () => {
  const way = hopsOf(route({ type: 'add', table: 77 }), route({ type: 'add', table: 1_000 }))
  assert.equal(textsOf(way.take()).length, 2)
})

test('own writes are counted, not kept, and mark what follows them', () => {
  const own = { port: ownPort, protocol: routesOfInterestInTests.protocol } as const
  const way = hopsOf(
    route({ type: 'add', prefix: '172.16.8.0/22' }),
    route({ type: 'add', seq: 41, ...own }),
    route({ type: 'remove', prefix: '172.16.8.0/22' }),
    route({ type: 'add', seq: 42, ...own }),
  )
  const batch = way.take()
  assert.deepEqual(textsOf(batch).at(-1), '41 route-removed 172.16.8.0/22')
  assert.equal(batch.seq, 41)
  for (let seq = 43; seq <= 106; seq += 1) way.offer(route({ type: 'add', seq, ...own }))
  assert.deepEqual([way.hasNews, way.take().seq], [true, 105])
})

test('the last change of a route is kept, in its place among the others', () => {
  const flap = [route({ type: 'add' }), route({ type: 'remove', via: '10.0.1.71' })]
  const other = route({ type: 'add', prefix: '172.16.8.0/22' })
  const way = hopsOf(...flap, ...flap, other, route({ type: 'add' }))
  const reported = textsOf(way.take())
  assert.deepEqual(reported.slice(-2), [
    '0 route-added 172.16.8.0/22 10.0.1.71',
    '0 route-added 172.16.4.0/22 10.0.1.71',
  ])
})

test('the removal of a replaced route does not hide its replacement', () => {
  const replacement = route({ type: 'add', via: '10.0.1.72', replace: true })
  const removal = Buffer.from(route({ type: 'add', via: '10.0.1.72' }))
  removal.writeUInt16LE(25, 4)
  const way = hopsOf(replacement, removal)
  assert.deepEqual(textsOf(way.take()), [
    '0 route-added 172.16.4.0/22 10.0.1.72',
    '0 route-removed 172.16.4.0/22 10.0.1.72',
  ])
})

test('a link has lost its carrier once its routes are dead, not as soon as its driver says so', () => {
  const up = 0x1
  const running = 0x40
  const lowerUp = 0x1_0000
  const carriers = [up | running | lowerUp, up | running, up | lowerUp, up].map((flags) => {
    const found: (boolean | undefined)[] = []
    walkMessages(linkWith(flags), (message) => found.push(decodeLinkMessage(message)?.carrier))
    return found[0]
  })
  assert.deepEqual(carriers, [true, true, true, false])
})

test('a link that flaps is reported down and up, but one with other changes is not reported', () => {
  const way = hopsOf(link('up'), link('up'), link('down'), link('up'), link('down'), link('up'))
  assert.deepEqual(textsOf(way.take()), ['0 link down', '0 link up'])
  way.offer(link('up'))
  assert.equal(way.hasNews, false)
})

test('a link is reported when only its MTU has changed', () => {
  const way = hopsOf(link('up'))
  way.take()
  way.offer(linkWith(1, 1280))
  assert.deepEqual(textsOf(way.take()), ['0 link up'])
})

test('an address that disappears and returns is reported as both', () => {
  const way = hopsOf(address('remove', '10.0.1.70'), address('add', '10.0.1.70'))
  assert.deepEqual(textsOf(way.take()), [
    '0 address-removed 10.0.1.70',
    '0 address-added 10.0.1.70',
  ])
})

test('at the limit everything is dropped, reported as lost, and collected again', () => {
  const way = hopsOf()
  const many = (second: number, count: number) => {
    for (let i = 0; i < count; i += 1) {
      way.offer(route({ type: 'add', prefix: `172.${second}.${i >> 8}.${i & 255}/32` }))
    }
  }
  many(16, 16_384)
  many(17, 1_000)
  const lost = way.take()
  assert.deepEqual([lost.lost, lost.notifications.length], [true, 0])
  assert.equal(way.hasNews, false)
  many(18, 3)
  const next = way.take()
  assert.deepEqual([next.lost, textsOf(next).length], [false, 3])
})
