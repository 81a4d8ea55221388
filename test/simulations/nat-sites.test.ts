/** Plays single stories of encryption and NAT with simulated hosts. */

import assert from 'node:assert/strict'
import { parseAddressOrThrow, parsePrefixOrThrow } from '../../simulations/parse-or-throw.ts'
import { locationBehindNat, publicInternetLocation } from '../../simulations/sim/location.ts'
import { enableEncryption } from '../../simulations/sim/make-host.ts'
import { natSiteFaultInjectors } from '../../simulations/sim/sites.ts'
import { loadStoredLeases } from '../../simulations/sim/stored.ts'
import { messages } from '../all-features.ts'
import {
  canReach,
  crashAndRestart,
  nodeAsSeenBy,
  problemCodesOf,
  testWithEncryptedCluster,
} from './encrypted-cluster.ts'

testWithEncryptedCluster(
  "a member that copies another's key gets no peer, and the owner loses nothing",
  { nodes: 3, publicHostCount: 3 },
  (cluster) => {
    const viewer = cluster.host(0)
    const owner = cluster.host(1)
    const thief = cluster.host(2)
    cluster.checkKernel = () =>
      canReach(cluster, viewer, owner)
        ? []
        : [{ checker: 'traffic', host: owner.name, message: 'cut off' }]
    crashAndRestart(cluster, thief, () => {
      thief.encryption = owner.encryption
    })
    cluster.monitor.runUnmeasured(30_000)
    assert.deepEqual(problemCodesOf(viewer), ['encryption-refused'])
    assert.equal(
      viewer.agent?.view().routes.find(({ name }) => name === thief.name)?.kernel?.target.type,
      'unreachable',
    )
  },
)

testWithEncryptedCluster(
  'after a boot, containers get no address, gateway or forwarding before the kill switch',
  { nodes: 3, publicHostCount: 3 },
  (cluster) => {
    const host = cluster.host(1)
    host.adapterFaults.set('firewall', 'hung')
    natSiteFaultInjectors.reboot(cluster, [host])()
    cluster.monitor.runUnmeasured(5_000)
    cluster.allocateWithoutWaiting(host)
    cluster.monitor.runUnmeasured(30_000)
    assert.deepEqual(
      [loadStoredLeases(host), host.kernel.linkIndex('starling0'), host.kernel.isForwarding],
      [[], undefined, false],
    )
    host.adapterFaults.clear()
    cluster.monitor.runUnmeasured(5_000)
    cluster.allocate(host, 1)
    assert.ok(host.kernel.isForwarding)
  },
)

for (const [fault, harm] of [
  ['port is blocked', natSiteFaultInjectors['blocked-port']],
  ['device dies with its agent', natSiteFaultInjectors['deleted-device']],
] as const) {
  testWithEncryptedCluster(
    `two sites leave a relay within 15 s if its ${fault}, and do not go back`,
    { nodes: 14, publicHostCount: 2 },
    (cluster) => {
      const a = cluster.host(2)
      const b = cluster.host(3)
      const first = nodeAsSeenBy(a, b)?.paths[0]?.relay
      const fix = harm(
        cluster,
        cluster.hosts.filter(({ name }) => name === first),
      )
      assert.ok(!canReach(cluster, a, b))
      cluster.monitor.runUnmeasured(15_000)
      for (const other of cluster.hosts.slice(3)) assert.ok(canReach(cluster, a, other), other.name)
      fix()
      cluster.settle('mended')
      cluster.monitor.runUnmeasured(60_000)
      assert.notEqual(nodeAsSeenBy(a, b)?.paths[0]?.relay, first)
    },
  )
}

testWithEncryptedCluster(
  'only a neighbour tells that a hidden host is down',
  { nodes: 5, publicHostCount: 1 },
  (cluster) => {
    const withNeighbour = cluster.host(1)
    const alone = cluster.host(2)
    for (const host of [withNeighbour, alone]) cluster.powerOff(host)
    cluster.monitor.runUnmeasured(30_000)
    for (const viewer of cluster.running)
      assert.deepEqual(
        [withNeighbour, alone].map((host) => nodeAsSeenBy(viewer, host)?.liveness),
        ['host-down', 'agent-down'],
      )
  },
)

testWithEncryptedCluster(
  'the advised eviction ends the former node of a reinstalled hidden host',
  { nodes: 4, publicHostCount: 1 },
  (cluster) => {
    const open = cluster.host(0)
    const former = cluster.host(1)
    const anew = cluster.reinstall(former)
    cluster.monitor.runUnmeasured(30_000)
    const down = open.agent?.view().problems.find(({ code }) => code === 'node-down')
    const advice = down && messages.get(down.code)?.describe(down).fix
    const [node = ''] = advice?.match(/(?<=starling evict )\S+/) ?? []
    cluster.command(open, { type: 'evict', node })
    cluster.monitor.runUnmeasured(90_000)
    assert.deepEqual(
      [nodeAsSeenBy(open, former), nodeAsSeenBy(open, anew)?.liveness],
      [undefined, 'alive'],
    )
  },
)

testWithEncryptedCluster(
  'sites that have lost the internet evict nobody',
  { nodes: 7, publicHostCount: 1 },
  (cluster) => {
    cluster.onNote = ({ code }) => cluster.expect(!code.includes('evict'), code)
    cluster.partition([cluster.hosts.slice(0, 1), cluster.hosts.slice(1)])
    cluster.monitor.runUnmeasured(300_000)
    cluster.heal()
    cluster.settle('healed')
  },
)

testWithEncryptedCluster(
  'a host that was offline during an eviction at another site applies it afterwards',
  { nodes: 5, publicHostCount: 2 },
  (cluster) => {
    const gone = cluster.host(2)
    const offline = cluster.host(3)
    cluster.partition([cluster.hosts.filter((host) => host !== offline), [offline]])
    cluster.powerOff(gone)
    cluster.monitor.runUnmeasured(30_000)
    cluster.command(cluster.host(0), { type: 'evict', node: gone.name })
    // By then its watchers have withdrawn their reports.
    cluster.monitor.runUnmeasured(300_000)
    cluster.heal()
    cluster.monitor.runUnmeasured(90_000)
    assert.equal(nodeAsSeenBy(offline, gone), undefined)
    cluster.settle('healed', 1_000)
  },
)

testWithEncryptedCluster(
  'no site ends a hidden host that answers its eviction',
  { nodes: 5, publicHostCount: 2 },
  (cluster) => {
    const host = cluster.host(2)
    cluster.onNote = ({ code }) => cluster.expect(code !== 'node-evicted', code)
    cluster.crash(host)
    cluster.monitor.runUnmeasured(20_000)
    cluster.command(cluster.host(0), { type: 'evict', node: host.name })
    cluster.monitor.runUnmeasured(20_000)
    assert.ok(problemCodesOf(cluster.host(3))?.includes('eviction-pending'))
    cluster.start([host], 0)
    cluster.monitor.runUnmeasured(120_000)
    cluster.settle('back', 1_000)
  },
)

testWithEncryptedCluster(
  'a host that leaves its NAT stops being hidden, and one that changes sites follows',
  { nodes: 6, publicHostCount: 1 },
  (cluster) => {
    const leaver = cluster.host(3)
    const former = cluster.host(1)
    const traveller = cluster.host(4)
    const neighbour = cluster.host(2)
    crashAndRestart(cluster, leaver, () => {
      leaver.location = publicInternetLocation
      cluster.assignNewAddresses(leaver)
    })
    crashAndRestart(cluster, traveller, () => {
      traveller.location = locationBehindNat(parseAddressOrThrow('203.0.113.2'))
      cluster.assignNewAddresses(traveller)
    })
    cluster.monitor.runUnmeasured(90_000)
    cluster.settle('moved', 1_000)
    assert.equal(cluster.ownEntryOf(leaver)?.body.nat, undefined)
    assert.deepEqual(
      [former, neighbour].map((host) => nodeAsSeenBy(traveller, host)?.paths[0]?.kind),
      ['relay', 'wireguard'],
    )
    assert.deepEqual(cluster.hosts.flatMap(problemCodesOf), [])
  },
)

testWithEncryptedCluster(
  'above the full mesh, hidden hosts keep few connections and are watched',
  { nodes: 40, publicHostCount: 8 },
  (cluster) => {
    cluster.monitor.runUnmeasured(60_000)
    const connections = cluster.hosts
      .slice(8)
      .map(({ agent }) => agent?.view().nodes.filter(({ connected }) => connected).length ?? 0)
    // Ten neighbours at its site, and four open nodes.
    assert.equal(Math.max(...connections), 14)
    assert.deepEqual(cluster.hosts.flatMap(problemCodesOf), [])
    cluster.powerOff(cluster.host(20))
    cluster.monitor.runUnmeasured(20_000)
    for (const viewer of cluster.running)
      assert.equal(nodeAsSeenBy(viewer, cluster.host(20))?.liveness, 'host-down')
    // A guest and the hosts beside it have no open neighbour in common.
    const guest = cluster.host(8)
    const beside = cluster.running.filter(
      (host) => host !== guest && host.location.site === guest.location.site,
    )
    cluster.relocate(guest, locationBehindNat(parseAddressOrThrow('203.0.113.1'), 'guests'))
    const isRelayed = () => beside.every((host) => canReach(cluster, guest, host))
    assert.ok(cluster.world.runUntil(isRelayed, { withinMs: 45_000, everyMs: 5_000 }))
  },
)

testWithEncryptedCluster(
  'a host that comes back from the dead without encryption is let through again',
  { nodes: 3, publicHostCount: 3 },
  (cluster) => {
    const host = cluster.host(2)
    for (const each of cluster.hosts)
      crashAndRestart(cluster, each, () =>
        enableEncryption(each, { isRequired: false, isRelay: true }, new Uint8Array(32)),
      )
    cluster.monitor.runUnmeasured(10_000)
    cluster.powerOff(host)
    cluster.monitor.runUnmeasured(20_000)
    host.encryption = undefined
    cluster.powerOn(host)
    cluster.monitor.runUnmeasured(15_000)
    assert.ok(canReach(cluster, cluster.host(0), host))
  },
)

testWithEncryptedCluster(
  "decrypted packets may leave only by the interfaces that have the host's prefixes",
  { nodes: 3, publicHostCount: 3 },
  (cluster) => {
    const host = cluster.host(0)
    const { kernel } = host
    const subnet = cluster.subnetOf(host) ?? ''
    const allowed = () => {
      cluster.monitor.runUnmeasured(2_000)
      return kernel.firewall.killSwitch?.deliveries.map(
        ({ prefix, links }) => `${prefix.text} ${links}`,
      )
    }
    const lan = {
      ifindex: kernel.addLink('lan'),
      address: parseAddressOrThrow('10.50.0.2'),
      length: 24,
    }
    kernel.addAddress(lan)
    for (const text of ['10.50.0.0/24', '10.60.0.0/24'])
      cluster.command(host, { type: 'announce', prefix: parsePrefixOrThrow(text) })
    assert.deepEqual(allowed(), [`${subnet} `, '10.50.0.0/24 lan'])
    const part = { prefix: parsePrefixOrThrow(subnet.replace('/22', '/24')), metric: 0 }
    const over = (name: string) =>
      ({ type: 'other', ifindex: kernel.addLink(name), text: '' }) as const
    cluster.addAlienRoute(host, { ...part, target: over('virbr0') })
    kernel.putRoute({ ...part, metric: 1, target: over('vpn0'), otherTable: 52, owned: false })
    kernel.setRule(52, 'present')
    kernel.removeAddress(lan)
    assert.deepEqual(allowed(), [`${subnet} virbr0`, '10.50.0.0/24 lan'])
  },
)
