/** Plays single stories of encryption and NAT with simulated hosts. */

import assert from 'node:assert/strict'
import { addressOf, prefixOf } from '../../simulations/literal.ts'
import { locationBehindNat, publicInternetLocation } from '../../simulations/sim/location.ts'
import { enableEncryption } from '../../simulations/sim/make-host.ts'
import { natSiteFaults } from '../../simulations/sim/sites.ts'
import { leasesOf } from '../../simulations/sim/stored.ts'
import { messages } from '../product.ts'
import {
  canReach,
  crashAndRestart,
  nodeAsSeenBy,
  problemCodesOf,
  testWithEncryptedCluster,
} from './stories.ts'

testWithEncryptedCluster(
  "a member that copies another's key gets no peer, and the owner loses nothing",
  { nodes: 3, open: 3 },
  (swarm) => {
    const viewer = swarm.host(0)
    const owner = swarm.host(1)
    const thief = swarm.host(2)
    swarm.checkKernel = () =>
      canReach(swarm, viewer, owner)
        ? []
        : [{ checker: 'traffic', host: owner.name, what: 'cut off' }]
    crashAndRestart(swarm, thief, () => {
      thief.encryption = owner.encryption
    })
    swarm.referee.rest(30_000)
    assert.deepEqual(problemCodesOf(viewer), ['encryption-refused'])
    assert.equal(
      viewer.agent?.view().routes.find(({ name }) => name === thief.name)?.kernel?.target.type,
      'unreachable',
    )
  },
)

testWithEncryptedCluster(
  'after a boot, containers get no address, gateway or forwarding before the kill switch',
  { nodes: 3, open: 3 },
  (swarm) => {
    const host = swarm.host(1)
    host.portFaults.set('firewall', 'hung')
    natSiteFaults.reboot(swarm, [host])()
    swarm.referee.rest(5_000)
    swarm.tryAllocate(host)
    swarm.referee.rest(30_000)
    assert.deepEqual(
      [leasesOf(host), host.kernel.linkIndex('starling0'), host.kernel.forwards],
      [[], undefined, false],
    )
    host.portFaults.clear()
    swarm.referee.rest(5_000)
    swarm.allocate(host, 1)
    assert.ok(host.kernel.forwards)
  },
)

for (const [fault, harm] of [
  ['port is blocked', natSiteFaults['blocked-port']],
  ['device dies with its agent', natSiteFaults['deleted-device']],
] as const) {
  testWithEncryptedCluster(
    `two sites leave a relay within 15 s if its ${fault}, and do not go back`,
    { nodes: 14, open: 2 },
    (swarm) => {
      const a = swarm.host(2)
      const b = swarm.host(3)
      const first = nodeAsSeenBy(a, b)?.paths[0]?.relay
      const fix = harm(
        swarm,
        swarm.hosts.filter(({ name }) => name === first),
      )
      assert.ok(!canReach(swarm, a, b))
      swarm.referee.rest(15_000)
      for (const other of swarm.hosts.slice(3)) assert.ok(canReach(swarm, a, other), other.name)
      fix()
      swarm.settle('mended')
      swarm.referee.rest(60_000)
      assert.notEqual(nodeAsSeenBy(a, b)?.paths[0]?.relay, first)
    },
  )
}

testWithEncryptedCluster(
  'only a neighbour tells that a hidden host is down',
  { nodes: 5, open: 1 },
  (swarm) => {
    const withNeighbour = swarm.host(1)
    const alone = swarm.host(2)
    for (const host of [withNeighbour, alone]) swarm.powerOff(host)
    swarm.referee.rest(30_000)
    for (const viewer of swarm.running)
      assert.deepEqual(
        [withNeighbour, alone].map((host) => nodeAsSeenBy(viewer, host)?.liveness),
        ['host-down', 'agent-down'],
      )
  },
)

testWithEncryptedCluster(
  'the advised eviction ends the former node of a reinstalled hidden host',
  { nodes: 4, open: 1 },
  (swarm) => {
    const open = swarm.host(0)
    const former = swarm.host(1)
    const anew = swarm.setUpAnew(former)
    swarm.referee.rest(30_000)
    const down = open.agent?.view().problems.find(({ code }) => code === 'node-down')
    const advice = down && messages.get(down.code)?.describe(down).fix
    const [node = ''] = advice?.match(/(?<=starling evict )\S+/) ?? []
    swarm.command(open, { type: 'evict', node })
    swarm.referee.rest(90_000)
    assert.deepEqual(
      [nodeAsSeenBy(open, former), nodeAsSeenBy(open, anew)?.liveness],
      [undefined, 'alive'],
    )
  },
)

testWithEncryptedCluster(
  'sites that have lost the internet evict nobody',
  { nodes: 7, open: 1 },
  (swarm) => {
    swarm.onNote = ({ code }) => swarm.expect(!code.includes('evict'), code)
    swarm.partition([swarm.hosts.slice(0, 1), swarm.hosts.slice(1)])
    swarm.referee.rest(300_000)
    swarm.heal()
    swarm.settle('healed')
  },
)

testWithEncryptedCluster(
  'a host that was offline during an eviction at another site applies it afterwards',
  { nodes: 5, open: 2 },
  (swarm) => {
    const gone = swarm.host(2)
    const offline = swarm.host(3)
    swarm.partition([swarm.hosts.filter((host) => host !== offline), [offline]])
    swarm.powerOff(gone)
    swarm.referee.rest(30_000)
    swarm.command(swarm.host(0), { type: 'evict', node: gone.name })
    // By then its watchers have withdrawn their reports.
    swarm.referee.rest(300_000)
    swarm.heal()
    swarm.referee.rest(90_000)
    assert.equal(nodeAsSeenBy(offline, gone), undefined)
    swarm.settle('healed', 1_000)
  },
)

testWithEncryptedCluster(
  'no site ends a hidden host that answers its eviction',
  { nodes: 5, open: 2 },
  (swarm) => {
    const host = swarm.host(2)
    swarm.onNote = ({ code }) => swarm.expect(code !== 'node-evicted', code)
    swarm.crash(host)
    swarm.referee.rest(20_000)
    swarm.command(swarm.host(0), { type: 'evict', node: host.name })
    swarm.referee.rest(20_000)
    assert.ok(problemCodesOf(swarm.host(3))?.includes('eviction-pending'))
    swarm.start([host], 0)
    swarm.referee.rest(120_000)
    swarm.settle('back', 1_000)
  },
)

testWithEncryptedCluster(
  'a host that leaves its NAT stops being hidden, and one that changes sites follows',
  { nodes: 6, open: 1 },
  (swarm) => {
    const leaver = swarm.host(3)
    const former = swarm.host(1)
    const traveller = swarm.host(4)
    const neighbour = swarm.host(2)
    crashAndRestart(swarm, leaver, () => {
      leaver.location = publicInternetLocation
      swarm.readdress(leaver)
    })
    crashAndRestart(swarm, traveller, () => {
      traveller.location = locationBehindNat(addressOf('203.0.113.2'))
      swarm.readdress(traveller)
    })
    swarm.referee.rest(90_000)
    swarm.settle('moved', 1_000)
    assert.equal(swarm.ownEntryOf(leaver)?.body.nat, undefined)
    assert.deepEqual(
      [former, neighbour].map((host) => nodeAsSeenBy(traveller, host)?.paths[0]?.kind),
      ['relay', 'wireguard'],
    )
    assert.deepEqual(swarm.hosts.flatMap(problemCodesOf), [])
  },
)

testWithEncryptedCluster(
  'above the full mesh, hidden hosts keep few connections and are watched',
  { nodes: 40, open: 8 },
  (swarm) => {
    swarm.referee.rest(60_000)
    const connections = swarm.hosts
      .slice(8)
      .map(({ agent }) => agent?.view().nodes.filter(({ connected }) => connected).length ?? 0)
    // Ten neighbours at its site, and four open nodes.
    assert.equal(Math.max(...connections), 14)
    assert.deepEqual(swarm.hosts.flatMap(problemCodesOf), [])
    swarm.powerOff(swarm.host(20))
    swarm.referee.rest(20_000)
    for (const viewer of swarm.running)
      assert.equal(nodeAsSeenBy(viewer, swarm.host(20))?.liveness, 'host-down')
    // A guest and the hosts beside it have no open neighbour in common.
    const guest = swarm.host(8)
    const beside = swarm.running.filter(
      (host) => host !== guest && host.location.site === guest.location.site,
    )
    swarm.relocate(guest, locationBehindNat(addressOf('203.0.113.1'), 'guests'))
    const isRelayed = () => beside.every((host) => canReach(swarm, guest, host))
    assert.ok(swarm.world.runUntil(isRelayed, { withinMs: 45_000, everyMs: 5_000 }))
  },
)

testWithEncryptedCluster(
  'a host that comes back from the dead without encryption is let through again',
  { nodes: 3, open: 3 },
  (swarm) => {
    const host = swarm.host(2)
    for (const each of swarm.hosts)
      crashAndRestart(swarm, each, () =>
        enableEncryption(each, { isRequired: false, isRelay: true }, new Uint8Array(32)),
      )
    swarm.referee.rest(10_000)
    swarm.powerOff(host)
    swarm.referee.rest(20_000)
    host.encryption = undefined
    swarm.powerOn(host)
    swarm.referee.rest(15_000)
    assert.ok(canReach(swarm, swarm.host(0), host))
  },
)

testWithEncryptedCluster(
  "decrypted packets may leave only by the interfaces that have the host's prefixes",
  { nodes: 3, open: 3 },
  (swarm) => {
    const host = swarm.host(0)
    const { kernel } = host
    const subnet = swarm.subnetOf(host) ?? ''
    const allowed = () => {
      swarm.referee.rest(2_000)
      return kernel.firewall.killSwitch?.deliveries.map(
        ({ prefix, links }) => `${prefix.text} ${links}`,
      )
    }
    const lan = { ifindex: kernel.addLink('lan'), address: addressOf('10.50.0.2'), length: 24 }
    kernel.addAddress(lan)
    for (const text of ['10.50.0.0/24', '10.60.0.0/24'])
      swarm.command(host, { type: 'announce', prefix: prefixOf(text) })
    assert.deepEqual(allowed(), [`${subnet} `, '10.50.0.0/24 lan'])
    const part = { prefix: prefixOf(subnet.replace('/22', '/24')), metric: 0 }
    const over = (name: string) =>
      ({ type: 'other', ifindex: kernel.addLink(name), text: '' }) as const
    swarm.plant(host, { ...part, target: over('virbr0') })
    kernel.putRoute({ ...part, metric: 1, target: over('vpn0'), otherTable: 52, owned: false })
    kernel.setRule(52, 'present')
    kernel.removeAddress(lan)
    assert.deepEqual(allowed(), [`${subnet} virbr0`, '10.50.0.0/24 lan'])
  },
)
