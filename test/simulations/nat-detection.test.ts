/** Tests how hosts find out whether they are hidden and who shares their site, and that they change their minds. */

import assert from 'node:assert/strict'
import { addressOf } from '../../simulations/literal.ts'
import type { SimulatedCluster } from '../../simulations/sim/cluster.ts'
import type { SimulatedHost } from '../../simulations/sim/host.ts'
import { locationBehindNat } from '../../simulations/sim/location.ts'
import { faultsThatMoveHosts } from '../../simulations/sim/travels.ts'
import {
  canReach,
  crashAndRestart,
  nodeAsSeenBy,
  problemCodesOf,
  testWithEncryptedCluster,
} from './stories.ts'

const home = locationBehindNat(addressOf('203.0.113.77'))
const guests = locationBehindNat(addressOf('203.0.113.1'), 'guests')
const natOf = ({ agent }: SimulatedHost) => agent?.view().own.nat
const outsides = ({ running }: SimulatedCluster) => running.map((host) => natOf(host)?.outside.text)

function assertWell(swarm: SimulatedCluster): void {
  for (const a of swarm.running)
    for (const b of swarm.running)
      assert.ok(a === b || canReach(swarm, a, b), `${a.name} ${b.name}`)
  assert.deepEqual(swarm.running.flatMap(problemCodesOf), [])
}

testWithEncryptedCluster(
  'a host is hidden where it is seen, and shares a number with its site',
  { nodes: 5, open: 1 },
  (swarm) => {
    assert.deepEqual(outsides(swarm), [
      undefined,
      ...[1, 2, 3, 1].map((last) => `203.0.113.${last}`),
    ])
    const [, first, second, third, neighbour] = swarm.hosts.map((host) => natOf(host)?.site)
    assert.equal(neighbour, first)
    assert.equal(new Set([first, second, third]).size, 3)
  },
)

testWithEncryptedCluster(
  'a failed dial back hides a host only until the next succeeds',
  { nodes: 3, open: 2 },
  (swarm) => {
    const server = swarm.host(1)
    const fix = faultsThatMoveHosts['lost-dial-backs'](swarm, [server])
    swarm.referee.rest(10_000)
    assert.equal(natOf(server)?.outside.family, 6)
    fix()
    swarm.onNote = ({ code }) => swarm.expect(code !== 'peer-disconnected', code)
    swarm.referee.rest(90_000)
    assert.equal(natOf(server), undefined)
    assertWell(swarm)
  },
)

testWithEncryptedCluster(
  'a host that misses the verdict that it is open gets another',
  { nodes: 3, open: 2 },
  (swarm) => {
    const { network } = swarm
    const server = swarm.host(1)
    const fix = faultsThatMoveHosts['lost-dial-backs'](swarm, [server])
    swarm.referee.rest(10_000)
    fix()
    const send = network.send.bind(network)
    network.send = (from, to, message) => {
      if (message.type === 'nat' && !message.outside) network.send = send
      else send(from, to, message)
    }
    swarm.referee.rest(120_000)
    assert.equal(natOf(server), undefined)
  },
)

testWithEncryptedCluster(
  'an address that a host has does not hide it',
  { nodes: 3, open: 3 },
  (swarm) => {
    const host = swarm.host(0)
    swarm.crash(host)
    // Its record does not name this address, and its peers cannot dial the one that it names.
    host.sourceAddress = addressOf('10.0.0.2')
    host.kernel.addAddress({
      ifindex: host.kernel.addLink('private'),
      address: host.sourceAddress,
      length: 32,
    })
    swarm.network.losesDialBacks.add(host.config.self)
    swarm.readdress(swarm.host(1), 1)
    swarm.start([host], 0)
    swarm.referee.rest(3_000)
    host.connectNow(swarm.host(1))
    swarm.referee.rest(20_000)
    assert.deepEqual(outsides(swarm), [undefined, undefined, undefined])
  },
)

testWithEncryptedCluster(
  'an office is hidden only while its laptop is away',
  { nodes: 4 },
  (swarm) => {
    const laptop = swarm.host(3)
    const { location, place } = laptop
    const open = Array(4).fill(undefined)
    const away = [undefined, '198.51.100.1', '198.51.100.1', '203.0.113.77']
    assert.deepEqual(outsides(swarm), open)
    swarm.relocate(laptop, home)
    swarm.referee.rest(120_000)
    assert.deepEqual(outsides(swarm), away)
    assertWell(swarm)
    swarm.relocate(laptop, location, place)
    swarm.referee.rest(120_000)
    assert.deepEqual(outsides(swarm), open)
    assertWell(swarm)

    swarm.relocate(laptop, home)
    swarm.referee.rest(120_000)
    swarm.leave(laptop)
    swarm.referee.rest(30_000)
    assert.deepEqual(outsides(swarm), open.slice(1))
  },
)

testWithEncryptedCluster(
  "a guest network behind the office's own address reaches the office",
  { nodes: 4 },
  (swarm) => {
    swarm.relocate(swarm.host(3), locationBehindNat(addressOf('198.51.100.1'), 'guests'))
    swarm.referee.rest(60_000)
    assertWell(swarm)
  },
)

for (const keepsAddress of [false, true]) {
  testWithEncryptedCluster(
    `a laptop that visits another site ${keepsAddress ? 'with its address ' : ''}does not join the two`,
    { nodes: 8, open: 1 },
    (swarm) => {
      const laptop = swarm.host(7)
      const { location, place } = laptop
      for (const to of [swarm.host(2).location, location, swarm.host(3).location]) {
        swarm.relocate(laptop, to, keepsAddress ? place : undefined)
        // As a seed or discovery would, before any verdict.
        for (const other of swarm.hosts)
          if (other !== laptop && other.location.site === to.site) laptop.connectNow(other)
        swarm.referee.rest(90_000)
        assertWell(swarm)
        assert.equal(new Set(swarm.hosts.map((host) => natOf(host)?.site)).size, 4)
      }
    },
  )
}

testWithEncryptedCluster(
  'the hosts of a site that splits do not go on missing each other',
  { nodes: 11, open: 1 },
  (swarm) => {
    for (const host of [swarm.host(7), swarm.host(10)]) swarm.relocate(host, guests, host.place)
    swarm.referee.rest(90_000)
    swarm.onNote = ({ code }) => swarm.expect(!/node-down|missed-by-others/.test(code), code)
    swarm.referee.rest(900_000)
    assertWell(swarm)
  },
)

for (const [what, sharesAddress] of [
  ['has two outside addresses', false],
  ['also has one IPv4 address twice', true],
] as const) {
  testWithEncryptedCluster(
    `a site that ${what} comes to rest after a split`,
    { nodes: 11, open: 1 },
    (swarm) => {
      const first = swarm.host(1)
      const second = swarm.host(4)
      const guest = swarm.host(10)
      const seqno = () => nodeAsSeenBy(first, swarm.host(7))?.record.version.seqno ?? 0
      const numbers = new Set<number | undefined>()
      const exceeds = (seqnoMax: number, withinMs: number) =>
        swarm.world.runUntil(
          () => {
            for (const host of [first, second]) numbers.add(natOf(host)?.site)
            return seqno() > seqnoMax
          },
          { withinMs, everyMs: 10 },
        )
      second.location = { ...second.location, outside: addressOf('203.0.113.99') }
      if (sharesAddress) second.readdress([...first.place.slice(0, 1), ...second.place.slice(1)])
      crashAndRestart(swarm, second)
      // Two hosts with one address may go on splitting their site, at a limited rate. Others fall silent.
      const rests = () => !exceeds(15, 60_000) && (sharesAddress || !exceeds(seqno(), 120_000))
      assert.ok(rests())
      assert.equal(natOf(second)?.outside.text, '203.0.113.99')
      swarm.relocate(guest, guests, guest.place)
      numbers.clear()
      assert.ok(rests())
      assert.ok(sharesAddress || numbers.size <= 6, `the site took ${numbers.size} numbers`)
      assert.notEqual(natOf(guest)?.site, natOf(first)?.site)
    },
  )
}

testWithEncryptedCluster(
  'a newcomer takes the number of its site',
  { nodes: 7, open: 1 },
  (swarm) => {
    const numbers = () => swarm.hosts.map((host) => natOf(host)?.site)
    const before = numbers()
    for (let round = 0; round < 4; round += 1) {
      for (const host of swarm.hosts.slice(4)) swarm.setUpAnew(host)
      swarm.referee.rest(10_000)
      assert.deepEqual(numbers(), before)
    }
  },
)

testWithEncryptedCluster(
  "a visitor leaves the site's number as it is, so that a dead host there stays down",
  { nodes: 11, open: 1 },
  (swarm) => {
    const dead = swarm.host(1)
    const neighbour = swarm.host(4)
    const laptop = swarm.host(2)
    const site = natOf(neighbour)?.site
    for (let round = 0; round < 6; round += 1) {
      swarm.relocate(laptop, home)
      swarm.referee.rest(60_000)
      swarm.powerOff(dead)
      swarm.relocate(laptop, neighbour.location)
      swarm.referee.rest(45_000)
      assert.deepEqual([natOf(neighbour)?.site, natOf(laptop)?.site], [site, site])
      assert.equal(nodeAsSeenBy(swarm.host(0), dead)?.liveness, 'host-down')
      swarm.network.power(dead.config.self, true)
      swarm.start([dead], 0)
    }
  },
)

testWithEncryptedCluster(
  'a site that has changed its number still reports its dead',
  { nodes: 14, open: 1 },
  (swarm) => {
    const office = swarm.host(1)
    const dead = swarm.host(4)
    const guest = swarm.host(10)
    const site = natOf(office)?.site
    swarm.powerOff(dead)
    swarm.relocate(guest, guests, guest.place)
    swarm.referee.rest(20_000)
    swarm.relocate(guest, office.location, guest.place)
    swarm.referee.rest(30_000)
    assert.notEqual(natOf(office)?.site, site)
    assert.equal(nodeAsSeenBy(swarm.host(0), dead)?.liveness, 'host-down')
  },
)

testWithEncryptedCluster(
  'a host that keeps its number in a split keeps its routes while its agent is away',
  { nodes: 5, open: 1 },
  (swarm) => {
    const site = natOf(swarm.host(1))?.site
    swarm.relocate(swarm.host(4), guests, swarm.host(4).place)
    swarm.referee.rest(90_000)
    const [keeper, ...others] = swarm.hosts.filter((host) => natOf(host)?.site === site)
    assert.ok(keeper && others.length === 0)
    swarm.crash(keeper)
    swarm.referee.rest(40_000)
    assert.equal(nodeAsSeenBy(swarm.host(0), keeper)?.liveness, 'agent-down')
  },
)

testWithEncryptedCluster(
  'a site is not hidden once all other hosts have left',
  { nodes: 5, open: 1 },
  (swarm) => {
    for (const at of [2, 3, 0]) {
      swarm.leave(swarm.host(at))
      swarm.referee.rest(5_000)
    }
    swarm.referee.rest(180_000)
    assert.deepEqual(outsides(swarm), [undefined, undefined])
  },
)

testWithEncryptedCluster(
  'a host stays hidden while it cannot ask anybody',
  { nodes: 5, open: 1 },
  (swarm) => {
    const host = swarm.host(1)
    swarm.powerOff(swarm.host(0))
    crashAndRestart(swarm, host)
    swarm.referee.rest(300_000)
    assert.equal(natOf(host)?.outside.text, '203.0.113.1')
    assert.equal(nodeAsSeenBy(host, swarm.host(4))?.paths[0]?.kind, 'wireguard')
  },
)
