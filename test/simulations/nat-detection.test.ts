/** Tests how hosts find out whether they are hidden and who shares their site, and that they change their minds. */

import assert from 'node:assert/strict'
import { parseAddressOrThrow } from '../../simulations/parse-or-throw.ts'
import type { SimulatedCluster } from '../../simulations/sim/cluster.ts'
import type { SimulatedHost } from '../../simulations/sim/host.ts'
import { locationBehindNat } from '../../simulations/sim/location.ts'
import { faultsThatMoveHosts } from '../../simulations/sim/network-faults.ts'
import {
  canReach,
  crashAndRestart,
  nodeAsSeenBy,
  problemCodesOf,
  testWithEncryptedCluster,
} from './encrypted-cluster.ts'

const home = locationBehindNat(parseAddressOrThrow('203.0.113.77'))
const guests = locationBehindNat(parseAddressOrThrow('203.0.113.1'), 'guests')
const natOf = ({ agent }: SimulatedHost) => agent?.view().own.nat
const outsides = ({ running }: SimulatedCluster) => running.map((host) => natOf(host)?.outside.text)

function assertWell(cluster: SimulatedCluster): void {
  for (const a of cluster.running)
    for (const b of cluster.running)
      assert.ok(a === b || canReach(cluster, a, b), `${a.name} ${b.name}`)
  assert.deepEqual(cluster.running.flatMap(problemCodesOf), [])
}

testWithEncryptedCluster(
  'a host is hidden where it is seen, and shares a number with its site',
  { nodes: 5, publicHostCount: 1 },
  (cluster) => {
    assert.deepEqual(outsides(cluster), [
      undefined,
      ...[1, 2, 3, 1].map((last) => `203.0.113.${last}`),
    ])
    const [, first, second, third, neighbour] = cluster.hosts.map((host) => natOf(host)?.site)
    assert.equal(neighbour, first)
    assert.equal(new Set([first, second, third]).size, 3)
  },
)

testWithEncryptedCluster(
  'a failed dial back hides a host only until the next succeeds',
  { nodes: 3, publicHostCount: 2 },
  (cluster) => {
    const server = cluster.host(1)
    const fix = faultsThatMoveHosts['lost-dial-backs'](cluster, [server])
    cluster.monitor.runUnmeasured(10_000)
    assert.equal(natOf(server)?.outside.family, 6)
    fix()
    cluster.onNote = ({ code }) => cluster.expect(code !== 'peer-disconnected', code)
    cluster.monitor.runUnmeasured(90_000)
    assert.equal(natOf(server), undefined)
    assertWell(cluster)
  },
)

testWithEncryptedCluster(
  'a host that misses the verdict that it is open gets another',
  { nodes: 3, publicHostCount: 2 },
  (cluster) => {
    const { network } = cluster
    const server = cluster.host(1)
    const fix = faultsThatMoveHosts['lost-dial-backs'](cluster, [server])
    cluster.monitor.runUnmeasured(10_000)
    fix()
    const send = network.send.bind(network)
    network.send = (from, to, message) => {
      if (message.type === 'nat' && !message.outside) network.send = send
      else send(from, to, message)
    }
    cluster.monitor.runUnmeasured(120_000)
    assert.equal(natOf(server), undefined)
  },
)

testWithEncryptedCluster(
  'an address that a host has does not hide it',
  { nodes: 3, publicHostCount: 3 },
  (cluster) => {
    const host = cluster.host(0)
    cluster.crash(host)
    // Its record does not name this address, and its peers cannot dial the one that it names.
    host.sourceAddress = parseAddressOrThrow('10.0.0.2')
    host.kernel.addAddress({
      ifindex: host.kernel.addLink('private'),
      address: host.sourceAddress,
      length: 32,
    })
    cluster.network.nodesLosingDialBacks.add(host.config.self)
    cluster.assignNewAddresses(cluster.host(1), 1)
    cluster.start([host], 0)
    cluster.monitor.runUnmeasured(3_000)
    host.connectNow(cluster.host(1))
    cluster.monitor.runUnmeasured(20_000)
    assert.deepEqual(outsides(cluster), [undefined, undefined, undefined])
  },
)

testWithEncryptedCluster(
  'an office is hidden only while its laptop is away',
  { nodes: 4 },
  (cluster) => {
    const laptop = cluster.host(3)
    const { location, uplinkAddresses } = laptop
    const open = Array(4).fill(undefined)
    const away = [undefined, '198.51.100.1', '198.51.100.1', '203.0.113.77']
    assert.deepEqual(outsides(cluster), open)
    cluster.relocate(laptop, home)
    cluster.monitor.runUnmeasured(120_000)
    assert.deepEqual(outsides(cluster), away)
    assertWell(cluster)
    cluster.relocate(laptop, location, uplinkAddresses)
    cluster.monitor.runUnmeasured(120_000)
    assert.deepEqual(outsides(cluster), open)
    assertWell(cluster)

    cluster.relocate(laptop, home)
    cluster.monitor.runUnmeasured(120_000)
    cluster.leave(laptop)
    cluster.monitor.runUnmeasured(30_000)
    assert.deepEqual(outsides(cluster), open.slice(1))
  },
)

testWithEncryptedCluster(
  "a guest network behind the office's own address reaches the office",
  { nodes: 4 },
  (cluster) => {
    cluster.relocate(
      cluster.host(3),
      locationBehindNat(parseAddressOrThrow('198.51.100.1'), 'guests'),
    )
    cluster.monitor.runUnmeasured(60_000)
    assertWell(cluster)
  },
)

for (const keepsAddress of [false, true]) {
  testWithEncryptedCluster(
    `a laptop that visits another site ${keepsAddress ? 'with its address ' : ''}does not join the two`,
    { nodes: 8, publicHostCount: 1 },
    (cluster) => {
      const laptop = cluster.host(7)
      const { location, uplinkAddresses } = laptop
      for (const to of [cluster.host(2).location, location, cluster.host(3).location]) {
        cluster.relocate(laptop, to, keepsAddress ? uplinkAddresses : undefined)
        // As a seed or discovery would, before any verdict.
        for (const other of cluster.hosts)
          if (other !== laptop && other.location.site === to.site) laptop.connectNow(other)
        cluster.monitor.runUnmeasured(90_000)
        assertWell(cluster)
        assert.equal(new Set(cluster.hosts.map((host) => natOf(host)?.site)).size, 4)
      }
    },
  )
}

testWithEncryptedCluster(
  'the hosts of a site that splits do not go on missing each other',
  { nodes: 11, publicHostCount: 1 },
  (cluster) => {
    for (const host of [cluster.host(7), cluster.host(10)])
      cluster.relocate(host, guests, host.uplinkAddresses)
    cluster.monitor.runUnmeasured(90_000)
    cluster.onNote = ({ code }) => cluster.expect(!/node-down|missed-by-others/.test(code), code)
    cluster.monitor.runUnmeasured(900_000)
    assertWell(cluster)
  },
)

for (const [what, sharesAddress] of [
  ['has two outside addresses', false],
  ['also has one IPv4 address twice', true],
] as const) {
  testWithEncryptedCluster(
    `a site that ${what} comes to rest after a split`,
    { nodes: 11, publicHostCount: 1 },
    (cluster) => {
      const first = cluster.host(1)
      const second = cluster.host(4)
      const guest = cluster.host(10)
      const seqno = () => nodeAsSeenBy(first, cluster.host(7))?.record.version.seqno ?? 0
      const numbers = new Set<number | undefined>()
      const exceeds = (seqnoMax: number, withinMs: number) =>
        cluster.world.runUntil(
          () => {
            for (const host of [first, second]) numbers.add(natOf(host)?.site)
            return seqno() > seqnoMax
          },
          { withinMs, everyMs: 10 },
        )
      second.location = { ...second.location, natAddress: parseAddressOrThrow('203.0.113.99') }
      if (sharesAddress)
        second.setUplinkAddresses([
          ...first.uplinkAddresses.slice(0, 1),
          ...second.uplinkAddresses.slice(1),
        ])
      crashAndRestart(cluster, second)
      // Two hosts with one address may go on splitting their site, at a limited rate. Others fall silent.
      const rests = () => !exceeds(15, 60_000) && (sharesAddress || !exceeds(seqno(), 120_000))
      assert.ok(rests())
      assert.equal(natOf(second)?.outside.text, '203.0.113.99')
      cluster.relocate(guest, guests, guest.uplinkAddresses)
      numbers.clear()
      assert.ok(rests())
      assert.ok(sharesAddress || numbers.size <= 6, `the site took ${numbers.size} numbers`)
      assert.notEqual(natOf(guest)?.site, natOf(first)?.site)
    },
  )
}

testWithEncryptedCluster(
  'a newcomer takes the number of its site',
  { nodes: 7, publicHostCount: 1 },
  (cluster) => {
    const numbers = () => cluster.hosts.map((host) => natOf(host)?.site)
    const before = numbers()
    for (let round = 0; round < 4; round += 1) {
      for (const host of cluster.hosts.slice(4)) cluster.reinstall(host)
      cluster.monitor.runUnmeasured(10_000)
      assert.deepEqual(numbers(), before)
    }
  },
)

testWithEncryptedCluster(
  "a visitor leaves the site's number as it is, so that a dead host there stays down",
  { nodes: 11, publicHostCount: 1 },
  (cluster) => {
    const dead = cluster.host(1)
    const neighbour = cluster.host(4)
    const laptop = cluster.host(2)
    const site = natOf(neighbour)?.site
    for (let round = 0; round < 6; round += 1) {
      cluster.relocate(laptop, home)
      cluster.monitor.runUnmeasured(60_000)
      cluster.powerOff(dead)
      cluster.relocate(laptop, neighbour.location)
      cluster.monitor.runUnmeasured(45_000)
      assert.deepEqual([natOf(neighbour)?.site, natOf(laptop)?.site], [site, site])
      assert.equal(nodeAsSeenBy(cluster.host(0), dead)?.liveness, 'host-down')
      cluster.network.setPower(dead.config.self, true)
      cluster.start([dead], 0)
    }
  },
)

testWithEncryptedCluster(
  'a site that has changed its number still reports its dead',
  { nodes: 14, publicHostCount: 1 },
  (cluster) => {
    const office = cluster.host(1)
    const dead = cluster.host(4)
    const guest = cluster.host(10)
    const site = natOf(office)?.site
    cluster.powerOff(dead)
    cluster.relocate(guest, guests, guest.uplinkAddresses)
    cluster.monitor.runUnmeasured(20_000)
    cluster.relocate(guest, office.location, guest.uplinkAddresses)
    cluster.monitor.runUnmeasured(30_000)
    assert.notEqual(natOf(office)?.site, site)
    assert.equal(nodeAsSeenBy(cluster.host(0), dead)?.liveness, 'host-down')
  },
)

testWithEncryptedCluster(
  'a host that keeps its number in a split keeps its routes while its agent is away',
  { nodes: 5, publicHostCount: 1 },
  (cluster) => {
    const site = natOf(cluster.host(1))?.site
    cluster.relocate(cluster.host(4), guests, cluster.host(4).uplinkAddresses)
    cluster.monitor.runUnmeasured(90_000)
    const [keeper, ...others] = cluster.hosts.filter((host) => natOf(host)?.site === site)
    assert.ok(keeper && others.length === 0)
    cluster.crash(keeper)
    cluster.monitor.runUnmeasured(40_000)
    assert.equal(nodeAsSeenBy(cluster.host(0), keeper)?.liveness, 'agent-down')
  },
)

testWithEncryptedCluster(
  'a site is not hidden once all other hosts have left',
  { nodes: 5, publicHostCount: 1 },
  (cluster) => {
    for (const at of [2, 3, 0]) {
      cluster.leave(cluster.host(at))
      cluster.monitor.runUnmeasured(5_000)
    }
    cluster.monitor.runUnmeasured(180_000)
    assert.deepEqual(outsides(cluster), [undefined, undefined])
  },
)

testWithEncryptedCluster(
  'a host stays hidden while it cannot ask anybody',
  { nodes: 5, publicHostCount: 1 },
  (cluster) => {
    const host = cluster.host(1)
    cluster.powerOff(cluster.host(0))
    crashAndRestart(cluster, host)
    cluster.monitor.runUnmeasured(300_000)
    assert.equal(natOf(host)?.outside.text, '203.0.113.1')
    assert.equal(nodeAsSeenBy(host, cluster.host(4))?.paths[0]?.kind, 'wireguard')
  },
)
