/** Tests what the adapter reports of a host: bridges, forwarding, the uplink, and missing privileges. */

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { afterEach, beforeEach, describe, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import type { UplinkOptions } from '../../../src/adapters/netlink/uplink.ts'
import { type Address, isLinkLocal } from '../../../src/core/ip/address.ts'
import {
  disabledNeighbourProxyConfig,
  type KernelChange,
  type NeighbourProxyConfig,
} from '../../../src/core/kernel/route.ts'
import { EventLog } from '../../conformance/event-log.ts'
import type { KernelFixture } from '../../conformance/kernel.ts'
import {
  eventually,
  ip,
  makeKernel,
  makeKernelFixture,
  parseAddressOrThrow,
  parsePrefixOrThrow,
} from './host.ts'
import { rerunInNamespace } from './in-namespace.ts'

if (await rerunInNamespace(import.meta.url)) {
  describe('bridges', bridges)
  describe('the uplink', uplinks)
  describe('forwarding', forwarding)
  describe('a process without CAP_NET_ADMIN', unprivileged)
}

function bridges(): void {
  let host: KernelFixture
  let log: EventLog
  beforeEach(async () => {
    host = await makeKernelFixture()
    log = new EventLog()
    await host.kernel.start(log.deliver)
  })
  afterEach(() => host.stop())

  const configure = () =>
    host.kernel.configureBridge({
      name: 'starling0',
      addresses: [
        { address: parseAddressOrThrow('172.16.4.1'), length: 22 },
        { address: parseAddressOrThrow('fd00:10:0:4::1'), length: 64 },
      ],
      former: [],
      answers: disabledNeighbourProxyConfig,
    })

  test('an address on a bridge without ports works at once, also in IPv6', async () => {
    assert.equal(await configure(), undefined)
    const shown = await ip('-json -6 address show dev starling0 scope global')
    const [bridge] = JSON.parse(shown) as { addr_info: { tentative?: boolean }[] }[]
    assert.deepEqual(
      bridge?.addr_info.map(({ tentative }) => tentative ?? false),
      [false],
    )
    await ip('link set starling0 down')
    await ip('link set starling0 up')
    assert.match(await ip('-6 address show dev starling0 scope global'), /fd00:10:0:4::1/)
  })

  test('a bridge that gets another subnet keeps the routes to its containers', async () => {
    const gateways = (...addresses: readonly (readonly [string, number])[]) =>
      host.kernel.configureBridge({
        name: 'starling0',
        addresses: addresses.map(([text, length]) => ({
          address: parseAddressOrThrow(text),
          length,
        })),
        former: [],
        answers: disabledNeighbourProxyConfig,
      })
    assert.equal(await gateways(['172.16.4.1', 22]), undefined)
    await ip('route add 172.16.4.9/32 dev starling0')
    assert.equal(await gateways(['172.16.8.1', 22], ['172.16.4.1', 32]), undefined)
    assert.match(await ip('route show 172.16.4.9/32'), /dev starling0/)
    const shown = await ip('-4 -oneline address show dev starling0')
    assert.deepEqual(shown.match(/172[^ ]*/g)?.sort(), ['172.16.4.1/32', '172.16.8.1/22'])
    assert.equal(await gateways(['172.16.8.2', 22]), undefined)
    assert.match(await ip('-4 -oneline address show dev starling0'), /172.16.8.2\/22/)
  })

  test('a bridge whose only address gets another length keeps its routes', async () => {
    assert.equal(await configure(), undefined)
    await ip('route add 172.16.4.9/32 dev starling0')
    const address = parseAddressOrThrow('172.16.4.1')
    const outcome = await host.kernel.configureBridge({
      name: 'starling0',
      addresses: [{ address, length: 32 }],
      former: [{ link: 'starling0', address, length: 22 }],
      answers: disabledNeighbourProxyConfig,
    })
    assert.equal(outcome, undefined)
    assert.match(await ip('-4 -brief address show dev starling0'), / [A-Z]+ +172\.16\.4\.1\/32\s*$/)
    assert.match(await ip('route show dev starling0'), /^172\.16\.4\.9 /)
  })

  test('a bridge answers only for the addresses that it is told', async () => {
    const answering = (proxyConfig: NeighbourProxyConfig) =>
      host.kernel.configureBridge({
        name: 'starling0',
        addresses: [
          { address: parseAddressOrThrow('172.16.4.1'), length: 22 },
          { address: parseAddressOrThrow('fd00:10:0:4::1'), length: 64 },
        ],
        former: [],
        answers: proxyConfig,
      })
    const setting = (path: string) =>
      readFileSync(`/proc/sys/net/${path.replace('IF', 'starling0')}`, 'utf8').trim()
    const proxies = async () =>
      (await ip('-6 neigh show proxy dev starling0'))
        .split('\n')
        .filter((line) => line !== '')
        .sort()
    const [one, two] = ['fd00:10:0:4::5', 'fd00:10:0:4::6'].map(parseAddressOrThrow) as [
      Address,
      Address,
    ]
    assert.equal(await answering(disabledNeighbourProxyConfig), undefined)
    assert.equal(setting('ipv4/conf/IF/proxy_arp'), '0')
    assert.equal(await answering({ arp: true, neighbours: [one] }), undefined)
    assert.deepEqual(
      ['ipv4/conf/IF/proxy_arp', 'ipv6/conf/IF/proxy_ndp', 'ipv4/neigh/IF/proxy_delay'].map(
        setting,
      ),
      ['1', '1', '0'],
    )
    assert.match((await proxies()).join(), /^fd00:10:0:4::5 +proxy/)
    // When the last container leaves, the bridge loses its carrier. A new bridge has one for a moment.
    await log.waitForChange('a bridge without containers', isCarrier('starling0', false))
    for (const [port, carrier] of [
      ['master starling0', true],
      ['nomaster', false],
    ] as const) {
      log.clear()
      await ip(`link set ${host.linkName}p ${port}`)
      await log.waitForChange(port, isCarrier('starling0', carrier))
    }
    assert.match((await proxies()).join(), /^fd00:10:0:4::5 +proxy/)
    await ip('-6 neigh add proxy fd00:10:0:4::9 dev starling0')
    assert.equal(await answering({ arp: true, neighbours: [two] }), undefined)
    assert.deepEqual(
      (await proxies()).map((line) => line.split(' ')[0]),
      ['fd00:10:0:4::6', 'fd00:10:0:4::9'],
    )
    assert.equal(await answering(disabledNeighbourProxyConfig), undefined)
    assert.equal(setting('ipv4/conf/IF/proxy_arp'), '0')
    assert.deepEqual(
      (await proxies()).map((line) => line.split(' ')[0]),
      ['fd00:10:0:4::9'],
    )
  })

  test('a correct bridge is not written to', async () => {
    assert.equal(await configure(), undefined)
    await log.waitForChange('the address', (change) => change.type === 'address-added')
    await ip('address add 10.0.2.5/24 dev starling0')
    await log.waitForChange(
      'a first mark',
      (change) => change.type === 'address-added' && change.address.address.text === '10.0.2.5',
    )
    log.clear()
    assert.equal(await configure(), undefined)
    await ip('address del 10.0.2.5/24 dev starling0')
    await log.waitForChange('a second mark', (change) => change.type === 'address-removed')
    const reported = log.changes.filter(
      (change) =>
        change.type !== 'address-removed' &&
        // This is the connected route of the mark.
        change.type !== 'foreign-routes-changed' &&
        !isLinkLocalNews(change),
    )
    assert.deepEqual(reported, [])
  })

  const macAddress = async () => {
    const [bridge] = JSON.parse(await ip('-json link show starling0')) as { address: string }[]
    return bridge?.address
  }

  test('a bridge keeps its hardware address when ports are added', async () => {
    assert.equal(await configure(), undefined)
    const before = await macAddress()
    await ip(`link set ${host.linkName}p address 00:00:00:00:00:01`)
    await ip(`link set ${host.linkName}p master starling0`)
    assert.equal(await macAddress(), before)
  })

  test('a deleted bridge is reported and created again', async () => {
    assert.equal(await configure(), undefined)
    const before = await macAddress()
    await ip('link del starling0')
    const removed = await log.waitForChange(
      'the removal',
      (change) => change.type === 'link-removed',
    )
    assert.equal(removed.type === 'link-removed' && removed.name, 'starling0')
    assert.equal(await configure(), undefined)
    assert.equal(await macAddress(), before, 'containers know it as their neighbour')
    assert.match(await ip('address show dev starling0'), /172\.16\.4\.1\/22/)
  })

  test('ports of a deleted bridge are attached again', async () => {
    assert.equal(await configure(), undefined)
    const masterOf = async (link: string) => {
      const [shown] = JSON.parse(await ip(`-json link show ${link}`)) as { master?: string }[]
      return shown?.master
    }
    await ip('link add stays type veth peer name stays-peer')
    await ip('link set stays master starling0')
    await host.kernel.dump()
    await ip('link del starling0')
    await log.waitForChange('the removal', (change) => change.type === 'link-removed')
    assert.equal(await configure(), undefined)
    assert.equal(await masterOf('stays'), 'starling0')
    await ip('link del stays')
  })

  /** Attaches a port to a bridge. Its other end sends as a container does. */
  const plugIn = async (bridge: string) => {
    await ip('link add port0 type veth peer name port0p')
    await ip(`link set port0 master ${bridge}`)
    for (const end of ['port0', 'port0p']) await ip(`link set ${end} up`)
  }
  const advertise = (source: string, prefix: string) =>
    execFileSync('/usr/bin/python3', [advertiser, 'port0p', source, prefix])
  const learned = async (bridge: string) => {
    const routes = await ip(`-6 route show dev ${bridge}`)
    const addresses = await ip(`-6 address show dev ${bridge} dynamic`)
    return [/default via \S+/.exec(routes)?.[0], /2001:db8\S*::\/64/.exec(routes)?.[0]]
      .concat(/2001:db8\S+/.exec(addresses)?.[0] && 'an address')
      .filter((each) => each !== undefined)
  }

  test('a container that advertises itself as a router cannot give the host a route or an address', async () => {
    assert.equal(await configure(), undefined)
    await plugIn('starling0')
    advertise('fe80::66', '2001:db8:66::')
    // The same bridge then accepts the next advertisement, which shows that the first one had arrived.
    writeFileSync('/proc/sys/net/ipv6/conf/starling0/accept_ra', '1')
    advertise('fe80::67', '2001:db8:67::')
    await eventually(
      'the second one is believed',
      async () => (await learned('starling0')).length > 0,
    )
    assert.deepEqual(await learned('starling0'), ['default via fe80::67', '2001:db8:67::/64'])
    for (const setting of [
      'ipv6/conf/starling0/accept_redirects',
      'ipv4/conf/starling0/accept_redirects',
    ])
      assert.equal(readFileSync(`/proc/sys/net/${setting}`, 'utf8').trim(), '0', setting)
    await ip('link del port0')
  })

  test('everything that a bridge had learnt before the agent took it over is forgotten', async () => {
    await ip('link add starling0 type bridge')
    await ip('link set starling0 up')
    await plugIn('starling0')
    advertise('fe80::66', '2001:db8:66::')
    await eventually('it is believed', async () => (await learned('starling0')).length === 3)
    await ip('-6 route add 2001:db8:1::/64 dev starling0')
    assert.equal(await configure(), undefined)
    assert.deepEqual(await learned('starling0'), ['2001:db8:1::/64'], "an operator's route stays")
    await ip('link del port0')
  })

  test('a bridge created by another program keeps its hardware address when ports leave', async () => {
    await ip('link add starling0 type bridge')
    await plugIn('starling0')
    await ip('link set port0 address 02:00:00:00:00:01')
    const before = await macAddress()
    assert.equal(before, '02:00:00:00:00:01')
    assert.equal(await configure(), undefined)
    assert.equal(await macAddress(), before)
    await ip('link del port0')
    assert.equal(await macAddress(), before)
  })

  test('a bridge that has lost its last port gets a valid hardware address', async () => {
    await ip('link add starling0 type bridge')
    await plugIn('starling0')
    await ip('link del port0')
    const none = '00:00:00:00:00:00'
    assert.equal(await macAddress(), none)
    assert.equal(await configure(), undefined)
    assert.notEqual(await macAddress(), none)
  })

  test('a port that somebody detaches is reported and attached again', async () => {
    assert.equal(await configure(), undefined)
    await ip('link add stays type veth peer name stays-peer')
    await ip('link set stays master starling0')
    await ip('link add ends type veth peer name ends-peer')
    await ip('link set ends master starling0')
    // Once this change arrives, no older news about ports is on its way.
    await ip('link add last type bridge')
    await log.waitForChange('the last link', isNamed('last'))
    await ip('link del last')
    await host.kernel.dump()
    await ip('link del ends')
    await ip('link set stays nomaster')
    const reported = await log.waitForChange('the port', (change) => change.type === 'port-left')
    assert.equal(reported.type === 'port-left' && reported.name, 'stays')
    assert.equal(await configure(), undefined)
    assert.match(await ip('link show stays'), /master starling0/)
    await ip('link del stays')
  })

  test('a bridge that was set down is set up', async () => {
    assert.equal(await configure(), undefined)
    await ip('link set starling0 down')
    assert.equal(await configure(), undefined)
    assert.ok((await host.kernel.dump()).links.some((l) => l.name === 'starling0' && l.up))
  })
}

const isCarrier = (name: string, carrier: boolean) => (change: KernelChange) =>
  change.type === 'link-changed' && change.link.name === name && change.link.carrier === carrier

const isNamed = (name: string) => (change: KernelChange) =>
  change.type === 'link-changed' && change.link.name === name

/** The kernel may add link-local addresses at any time. */
const isLinkLocalNews = (change: KernelChange): boolean =>
  change.type === 'address-added' && isLinkLocal(change.address.address)

const advertiser = fileURLToPath(new URL('./advertise.py', import.meta.url))

function uplinks(): void {
  let host: KernelFixture
  beforeEach(async () => {
    host = await makeKernelFixture()
    await ip('link add other0 type bridge')
    await ip('link set other0 up')
    await ip('address add 10.0.5.1/24 dev other0')
  })
  afterEach(() => host.stop())

  const locate = async (uplink: Partial<UplinkOptions>) => {
    const kernel = makeKernel(uplink)
    const { name, nextHops } = await kernel.locateUplink({ subnets: [] })
    await kernel.stop()
    return [name, ...nextHops.map(({ text }) => text)]
  }
  const seeds = (...texts: string[]) => ({
    resolveSeedAddresses: () => Promise.resolve(texts.map(parseAddressOrThrow)),
  })

  test('is where the seeds are, with the address that the kernel would send from', async () => {
    await ip('address add 10.0.6.1/24 dev other0')
    assert.deepEqual((await locate(seeds('10.0.6.9'))).slice(0, 2), ['other0', '10.0.6.1'])
    assert.deepEqual(await locate(seeds('10.0.1.71')), [host.linkName, '10.0.1.70', 'fd00:1::70'])
    assert.deepEqual(await locate(seeds('fd00:1::71')), [host.linkName, '10.0.1.70', 'fd00:1::70'])
  })

  test('is found even if a seed is this host itself', async () => {
    assert.deepEqual((await locate(seeds('10.0.5.1'))).slice(0, 2), ['other0', '10.0.5.1'])
  })

  test('does not take a floating address named as a seed for its own', async () => {
    for (const floating of ['10.0.1.100/32', '10.0.1.100/24']) {
      await ip(`address add ${floating} dev ${host.linkName}`)
      assert.deepEqual((await locate(seeds('10.0.1.100'))).slice(0, 2), [
        host.linkName,
        '10.0.1.70',
      ])
      await ip(`address del ${floating} dev ${host.linkName}`)
    }
  })

  test('ignores a seed without a route, or on loopback', async () => {
    assert.deepEqual(await locate(seeds('203.0.113.1', '127.0.0.1', '10.0.1.71')), [
      host.linkName,
      '10.0.1.70',
      'fd00:1::70',
    ])
  })

  test('without seeds, is where the default route leads', async () => {
    await ip('route add default via 10.0.5.254')
    assert.deepEqual((await locate({})).slice(0, 2), ['other0', '10.0.5.1'])
  })

  test('is missing if there are two candidates and no route, and both are named', async () => {
    await ip('link add lan1 type veth peer name lan1p')
    await ip('link set lan1 up')
    await ip('address add 10.0.7.1/24 dev lan1')
    const kernel = makeKernel({})
    const { nextHops, lack } = await kernel.locateUplink({ subnets: [] })
    await kernel.stop()
    await ip('link del lan1')
    assert.deepEqual(nextHops, [])
    assert.ok(lack?.type === 'several')
    assert.deepEqual([...lack.names].sort(), ['lan1', host.linkName])
  })

  test('is the only LAN with an address, whatever bridges exist and even if seeds do not resolve', async () => {
    const resolveSeedAddresses = () => Promise.reject(new Error('no such name'))
    assert.deepEqual(await locate({ resolveSeedAddresses }), [
      host.linkName,
      '10.0.1.70',
      'fd00:1::70',
    ])
  })

  test('prefers a configured interface to the seeds', async () => {
    const options = { ...seeds('10.0.1.71'), interface: 'other0' }
    assert.deepEqual((await locate(options)).slice(0, 2), ['other0', '10.0.5.1'])
  })

  test('has no next hop on a configured interface that does not exist, and names those that do', async () => {
    await ip(`link property add dev ${host.linkName} altname enp3s0f1-uplink`)
    const kernel = makeKernel({ interface: 'absent0' })
    const { lack } = await kernel.locateUplink({ subnets: [] })
    await kernel.stop()
    assert.ok(lack?.type === 'absent' && lack.wanted === 'absent0')
    assert.ok(lack.names.includes('other0'))
    assert.ok(lack.names.includes(`${host.linkName} or enp3s0f1-uplink`))
    assert.deepEqual((await locate({ interface: 'enp3s0f1-uplink' })).slice(0, 2), [
      host.linkName,
      '10.0.1.70',
    ])
  })

  test('never uses an address from its own subnets, or one that the agent added', async () => {
    const kernel = makeKernel(seeds('172.16.0.9', '10.0.1.71'))
    await kernel.configureBridge({
      name: 'starling0',
      addresses: [{ address: parseAddressOrThrow('172.16.0.1'), length: 22 }],
      former: [],
      answers: disabledNeighbourProxyConfig,
    })
    assert.equal((await kernel.locateUplink({ subnets: [] })).name, host.linkName)
    await ip('address add 172.16.0.8/22 dev other0')
    await ip('address del 10.0.5.1/24 dev other0')
    assert.equal(
      (await kernel.locateUplink({ subnets: [parsePrefixOrThrow('172.16.0.0/22')] })).name,
      host.linkName,
    )
    await kernel.stop()
  })

  test('uses a configured next hop on the interface that has it', async () => {
    assert.deepEqual((await locate({ nextHops: [parseAddressOrThrow('10.0.5.1')] })).slice(0, 2), [
      'other0',
      '10.0.5.1',
    ])
  })

  test('uses a configured next hop even if no interface has it', async () => {
    const options = { nextHops: [parseAddressOrThrow('192.0.2.77')], ...seeds('10.0.1.71') }
    assert.deepEqual(await locate(options), [host.linkName, '192.0.2.77', 'fd00:1::70'])
  })
}

function forwarding(): void {
  const v4 = '/proc/sys/net/ipv4/ip_forward'
  const v6 = '/proc/sys/net/ipv6/conf/all/forwarding'
  const read = (path: string) => readFileSync(path, 'utf8').trim()

  const believes = (link: string) => read(`/proc/sys/net/ipv6/conf/${link}/accept_ra`)

  test('is switched on for the requested families, and routers on uplinks are still trusted', async () => {
    const host = await makeKernelFixture()
    writeFileSync(v4, '0')
    writeFileSync(v6, '0')
    await ip('link add other0 type bridge')
    assert.deepEqual([believes(host.linkName), believes('other0')], ['1', '1'])
    assert.equal((await host.kernel.locateUplink({ subnets: [] })).name, host.linkName)
    assert.deepEqual(await host.kernel.ensureForwarding([4], []), {
      restored: ['net.ipv4.ip_forward'],
    })
    assert.deepEqual([read(v4), read(v6)], ['1', '0'])
    assert.deepEqual(await host.kernel.ensureForwarding([4, 6], []), {
      restored: ['net.ipv6.conf.all.forwarding'],
    })
    assert.deepEqual([read(v4), read(v6)], ['1', '1'])
    assert.deepEqual([believes(host.linkName), believes('other0')], ['2', '1'])
    await host.stop()
  })

  test('trusts a later uplink too, unless another program switched forwarding on', async () => {
    const host = await makeKernelFixture()
    writeFileSync(v6, '1')
    writeFileSync('/proc/sys/net/ipv6/conf/all/accept_ra', '1')
    await host.kernel.locateUplink({ subnets: [] })
    await host.kernel.ensureForwarding([6], [])
    assert.equal(believes(host.linkName), '1')
    writeFileSync(v6, '0')
    await host.kernel.ensureForwarding([6], [])
    assert.equal(believes(host.linkName), '2')
    await ip(`link del ${host.linkName}`)
    await ip(`link add ${host.linkName} type veth peer name ${host.linkName}p`)
    await ip(`link set ${host.linkName} up`)
    await ip(`address add 10.0.1.70/24 dev ${host.linkName}`)
    assert.equal(believes(host.linkName), '1')
    await host.kernel.locateUplink({ subnets: [] })
    await host.kernel.ensureForwarding([6], [])
    assert.equal(believes(host.linkName), '2')
    await host.stop()
  })
}

function unprivileged(): void {
  test('can read, and is told what it cannot do', async () => {
    const host = await makeKernelFixture()
    const program = fileURLToPath(new URL('./unprivileged-kernel.ts', import.meta.url))
    const dropped = ['--bounding-set', '-net_admin', '--inh-caps', '-net_admin']
    const printed = execFileSync('setpriv', [...dropped, process.execPath, program], {
      encoding: 'utf8',
    })
    assert.deepEqual(JSON.parse(printed), {
      sees: true,
      outcomes: [
        ['forbidden', 'EPERM'],
        ['forbidden', 'EPERM'],
      ],
      bridge: 'cannot create bridge starling0: EPERM (CAP_NET_ADMIN is missing)',
    })
    await host.stop()
  })
}
