import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { describe, it } from 'node:test'
import { Random } from '../../../simulations/sim/random.ts'
import { defaultTiming } from '../../../src/core/vocabulary/config.ts'
import { findMulticastLink, isOnLink } from '../../../src/features/discovery/link.ts'
import { MdnsDiscovery, type MdnsOptions } from '../../../src/features/discovery/mdns-discovery.ts'
import {
  decodePacket,
  encodeQuery,
  encodeResponse,
  mdnsServiceNames,
} from '../../../src/features/discovery/packet.ts'
import type { DiscoveryEvent } from '../../../src/ports/discovery.ts'
import { FakeClock } from '../../adapters/libp2p/fake-clock.ts'
import { parseAddressOrThrow } from '../../core/fixtures.ts'
import { FakeMulticastLan, stubFindMulticastLink } from './lan.ts'

const uplink = { link: 'eth0', nextHops: [] }
const key = new Uint8Array(32).fill(1)
const otherKey = new Uint8Array(32).fill(2)
const names = mdnsServiceNames('c', [key])
const beacon = (port: number, ttlMs = 120_000) =>
  encodeResponse(names, { instance: `i${port}._starling._tcp.local`, port, ttlMs })

class Node {
  readonly events: DiscoveryEvent[] = []
  readonly discovery
  readonly #address: string

  constructor(
    lan: FakeMulticastLan,
    clock: FakeClock,
    number: number,
    options: Partial<MdnsOptions> = {},
  ) {
    this.#address = `10.0.1.${number}`
    this.discovery = new MdnsDiscovery({
      cluster: 'c',
      clusterKeys: () => [key],
      port: 7000 + number,
      clock,
      rng: () => 0.5,
      open: lan.socketOpenerFor(this.#address),
      findLink: stubFindMulticastLink(this.#address),
      ...options,
    })
    this.discovery.start((event) => this.events.push(event))
    this.discovery.setUplink(uplink)
  }

  /** The ports of the agents that it finds. */
  get received(): number[] {
    const all = this.events.filter((event) => event.type === 'neighbours-found')
    return (all.at(-1)?.neighbours ?? []).map(({ port }) => port).sort()
  }

  get reports(): string[] {
    return this.events.flatMap((event) =>
      event.type === 'problem-reported'
        ? `${event.report.active ? '' : 'over: '}${event.report.subject}: ${event.report.reason}`
        : [],
    )
  }
}

function lan() {
  return { on: new FakeMulticastLan(), clock: new FakeClock() }
}

describe('agents on one LAN', () => {
  it('hear each other within half a second, whichever starts first, but not themselves', async () => {
    const { on, clock } = lan()
    const first = new Node(on, clock, 1)
    const twin = new Node(on, clock, 2)
    await clock.advance(500)
    assert.deepEqual([first.received, twin.received], [[7002], [7001]])
    await clock.advance(100_000)
    const late = new Node(on, clock, 3)
    await clock.advance(500)
    assert.deepEqual(late.received, [7001, 7002])
    assert.deepEqual(first.received, [7002, 7003])
  })

  it('with another name or key are not heard, and neither is revealed', async () => {
    const { on, clock } = lan()
    const node = new Node(on, clock, 1)
    const others = [
      new Node(on, clock, 2, { cluster: 'other' }),
      new Node(on, clock, 3, { clusterKeys: () => [otherKey] }),
      new Node(on, clock, 4, { clusterKeys: () => [] }),
    ]
    await clock.advance(10_000)
    assert.deepEqual(
      [node, ...others].map(({ received }) => received),
      [[], [], [], []],
    )
    const shown = Buffer.concat(on.packets.map(({ bytes }) => bytes)).toString('latin1')
    assert.ok(!shown.includes(Buffer.from(key).toString('hex')))
    assert.ok(!shown.includes('other'))
  })

  it('hear each other during a change of keys', async () => {
    const { on, clock } = lan()
    const former = new Node(on, clock, 1, { clusterKeys: () => [otherKey, key] })
    const newcomer = new Node(on, clock, 2, { clusterKeys: () => [key, otherKey] })
    await clock.advance(500)
    assert.deepEqual([former.received, newcomer.received], [[7002], [7001]])
  })

  it('that leave are forgotten at once, and those that are cut off after five minutes', async () => {
    const { on, clock } = lan()
    const node = new Node(on, clock, 1)
    const leaving = new Node(on, clock, 2)
    on.send('10.0.1.3', beacon(7003, 300_000))
    await clock.advance(1_000)
    assert.deepEqual(node.received, [7002, 7003])
    await leaving.discovery.stop()
    assert.deepEqual(node.received, [7003])
    await clock.advance(600_000)
    assert.deepEqual(node.received, [])
  })

  it('ask less and less often, and one question serves all', async () => {
    const { on, clock } = lan()
    const random = new Random(1)
    for (let number = 1; number <= 10; number += 1)
      new Node(on, clock, number, { rng: () => random.next() })
    await clock.advance(600_000)
    const before = on.packets.length
    await clock.advance(1_200_000)
    const perMinute = (on.packets.length - before) / 20
    // One question and ten answers in about two minutes.
    assert.ok(perMinute > 3 && perMinute < 8, `${perMinute} packets a minute`)
  })

  it('answer a thousand questions with at most one packet per second', async () => {
    const { on, clock } = lan()
    new Node(on, clock, 1)
    await clock.advance(60_000)
    const before = on.packets.filter(({ from }) => from === '10.0.1.1').length
    for (let second = 0; second < 10; second += 1) {
      for (let count = 0; count < 100; count += 1) on.send('10.0.1.9', encodeQuery(names))
      await clock.advance(1_000)
    }
    const sent = on.packets.filter(({ from }) => from === '10.0.1.1').length - before
    assert.ok(sent >= 9 && sent <= 11, `${sent}`)
  })
})

describe('what others send on the LAN', () => {
  it('is remembered for at most 64 agents, four per address', async () => {
    const { on, clock } = lan()
    const node = new Node(on, clock, 1)
    for (let port = 1; port <= 50; port += 1) on.send('10.0.1.2', beacon(port))
    assert.equal(node.received.length, 4)
    for (let host = 3; host <= 250; host += 1) on.send(`10.0.1.${host}`, beacon(9))
    assert.equal(node.received.length, 64)
  })

  it('is read up to 250 packets a second: above that, the socket closes for ten seconds, which is reported', async () => {
    const { on, clock } = lan()
    const node = new Node(on, clock, 1)
    for (let count = 0; count < 251; count += 1) on.send('10.0.1.2', randomBytes(40))
    assert.equal(on.openSocketCount, 0)
    assert.deepEqual(node.reports, ['eth0: more than 250 packets came in a second'])
    await clock.advance(12_000)
    assert.equal(on.openSocketCount, 1)
    assert.match(node.reports.at(-1) ?? '', /^over: /)
    on.send('10.0.1.3', beacon(7003))
    assert.deepEqual(node.received, [7003])
  })

  it('counts only from its own port, and only if well formed', () => {
    const { on, clock } = lan()
    const node = new Node(on, clock, 1)
    on.send('10.0.1.2', beacon(7002), 'another-port')
    // An agent cannot be dialled at this address.
    on.send('fe80::2%eth0', beacon(7005))
    for (let length = 0; length < 100; length += 1) on.send('10.0.1.3', randomBytes(length))
    const whole = beacon(7004)
    for (let end = 0; end < whole.length; end += 3) on.send('10.0.1.4', whole.subarray(0, end))
    assert.deepEqual(node.received, [])
  })

  it('allocates nothing for the quarter of a million records that a header claims', (t) => {
    const honest = beacon(7003)
    const vast = Buffer.from(beacon(7003)).fill(255, 4, 12)
    // The decoder calls `new Array(count)` for each section.
    const arrays = t.mock.method(globalThis, 'Array').mock
    assert.equal(decodePacket(vast, names), undefined)
    assert.equal(arrays.callCount(), 0)
    assert.ok(decodePacket(honest, names))
    assert.ok(arrays.callCount() > 0, 'the test sees what the decoder allocates')
  })

  it('is what was written', () => {
    const announcement = { instance: 'x._starling._tcp.local', port: 7871, ttlMs: 300_000 }
    assert.deepEqual(decodePacket(encodeResponse(names, announcement), names), {
      queriesAllNames: false,
      announcement,
    })
    assert.deepEqual(decodePacket(encodeQuery(names), names), {
      queriesAllNames: true,
      announcement: undefined,
    })
    assert.equal(
      decodePacket(encodeResponse(names, announcement), mdnsServiceNames('d', [key])),
      undefined,
    )
  })
})

describe('an uplink', () => {
  it('that is missing is reported, and tried again', async () => {
    const { on, clock } = lan()
    on.socketError = 'bind EADDRINUSE'
    const node = new Node(on, clock, 1)
    await clock.advance(1_000)
    assert.deepEqual(node.reports, ['eth0: bind EADDRINUSE'])
    on.socketError = undefined
    await clock.advance(15_000)
    assert.equal(on.openSocketCount, 1)
    assert.deepEqual(node.reports.slice(1), ['over: eth0: bind EADDRINUSE'])
  })

  it('is used before a newcomer claims alone, even while the kernel still tests its address', async () => {
    const { on, clock } = lan()
    on.socketError = 'send EADDRNOTAVAIL'
    const node = new Node(on, clock, 1)
    await clock.advance(1_800)
    on.socketError = undefined
    new Node(on, clock, 2)
    await clock.advance(defaultTiming.discoveryMs - 1_800)
    assert.deepEqual(node.received, [7002])
  })

  it('is followed when it changes its address, appears late or disappears', async () => {
    const { on, clock } = lan()
    const other = new Node(on, clock, 2)
    let address = '10.0.1.5'
    const node = new Node(on, clock, 1, {
      findLink: (link) => stubFindMulticastLink(address)(link),
    })
    await clock.advance(1_000)
    const { length } = on.packets
    address = '10.0.1.6'
    node.discovery.setUplink(uplink)
    await clock.advance(500)
    assert.ok(on.packets.length > length, 'it says anew that it is there')
    node.discovery.setUplink({ link: '', nextHops: [] })
    assert.deepEqual([on.openSocketCount, node.received], [1, []])
    node.discovery.setUplink(uplink)
    await clock.advance(1_500)
    assert.deepEqual(node.received, [7002])
    assert.deepEqual(other.received, [7001])
  })

  it('is used from the next hop, and in IPv6 only if it has no IPv4 address', () => {
    const held = (family: 'IPv4' | 'IPv6', address: string, length: number) =>
      ({
        family,
        address,
        cidr: `${address}/${length}`,
        netmask: '',
        mac: '',
        internal: false,
      }) as never
    const interfaces = {
      eth0: [
        held('IPv4', '192.168.1.1', 24),
        held('IPv4', '10.0.1.1', 24),
        held('IPv6', 'fe80::1', 64),
      ],
      eth1: [held('IPv6', 'fe80::1', 64)],
      eth2: [held('IPv6', 'fe80::1', 64), held('IPv6', 'fd00::1', 64), held('IPv6', 'fd00::2', 64)],
      br0: [],
    }
    const v4 = findMulticastLink('eth0', [parseAddressOrThrow('10.0.1.1')], interfaces)
    assert.equal(v4?.interface, '10.0.1.1')
    assert.ok(v4 && isOnLink(v4, '192.168.1.9') && isOnLink(v4, '10.0.1.9'))
    assert.ok(!isOnLink(v4, '10.0.2.9') && !isOnLink(v4, 'fe80::9%eth1'))
    const v6 = findMulticastLink('eth1', [], interfaces)
    assert.equal(v6?.interface, '::%eth1')
    assert.equal(v6?.source, undefined)
    assert.equal(
      findMulticastLink('eth1', [parseAddressOrThrow('fe80::1')], interfaces)?.source,
      undefined,
    )
    assert.equal(
      findMulticastLink('eth2', [parseAddressOrThrow('fd00::2')], interfaces)?.source,
      'fd00::2',
    )
    assert.equal(findMulticastLink('eth2', [], interfaces)?.source, 'fd00::1')
    assert.ok(v6 && isOnLink(v6, 'fe80::9%eth1') && !isOnLink(v6, 'fe80::9%br0'))
    assert.equal(findMulticastLink('br0', [], interfaces), undefined)
    assert.equal(findMulticastLink('gone', [], interfaces), undefined)
  })
})
