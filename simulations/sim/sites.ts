/** Network layouts, faults and scenarios for encrypted clusters with hosts behind NAT. */

import type { LogNote } from '../../src/core/vocabulary/note.ts'
import { parseAddressOrThrow } from '../parse-or-throw.ts'
import type { SimulatedCluster } from './cluster.ts'
import { noopRepair, type SimulatedFaultInjector, startStoppedHosts } from './faults.ts'
import type { SimulatedHost } from './host.ts'
import type { FakeKernel } from './kernel.ts'
import { locationBehindNat } from './location.ts'
import { enableEncryption, uplinkAddressesOf } from './make-host.ts'
import { defaultScenarioPool, firstHostAsSeed, type Scenario } from './scenario.ts'
import { checkNoPlaintext } from './traffic.ts'
import { wireguardDeviceName } from './wireguard.ts'

const siteCount = 3
const keepaliveMs = 25_000

/**
 * Makes all hosts require encryption, and spreads them over several networks:
 * - The first `publicHostCount` hosts are not behind NAT. Each gets a global IPv6 address, except the seed.
 * - The remaining hosts go behind NAT, in private networks that all use the same addresses.
 */
export function spreadHostsOverNatSites(cluster: SimulatedCluster, publicHostCount: number): void {
  encryptAll(cluster)
  for (const [index, host] of cluster.hosts.slice(1, publicHostCount).entries())
    cluster.place(host, [
      ...uplinkAddressesOf(index, 5).slice(0, 1),
      parseAddressOrThrow(`2a00:1:${index}::1`),
    ])
  for (const [index, host] of cluster.hosts.slice(publicHostCount).entries()) {
    host.setUplinkAddresses(uplinkAddressesOf(Math.floor(index / siteCount), 9))
    host.location = locationBehindNat(parseAddressOrThrow(`203.0.113.${1 + (index % siteCount)}`))
  }
}

/**
 * Makes all hosts require encryption and puts them behind one router, which forwards ports to the seed. There is no NAT
 * between any two hosts.
 */
export function placeHostsBehindOneRouter(cluster: SimulatedCluster): void {
  const router = parseAddressOrThrow('198.51.100.1')
  const sharedLocation = locationBehindNat(router)
  encryptAll(cluster)
  for (const host of cluster.hosts) host.location = sharedLocation
  cluster.host(0).location = { site: sharedLocation.site, publicAddress: router }
}

function encryptAll(cluster: SimulatedCluster): void {
  for (const host of cluster.hosts)
    enableEncryption(host, { isRequired: true, isRelay: true }, cluster.world.random.bytes(32))
  startWireguardKeepalives(cluster)
}

/** Starts the WireGuard devices' periodic keepalives, and gives each device its own external NAT port. */
export function startWireguardKeepalives({ hosts, world }: SimulatedCluster): void {
  for (const [index, { wireguard }] of hosts.entries()) wireguard.externalPort = 1 + index
  const send = () => {
    for (const { wireguard } of hosts) wireguard.sendKeepalives()
    world.after(keepaliveMs, send)
  }
  send()
}

/**
 * Starts checking that no host sends plaintext to the currently claimed subnets. The checked subnets stay the same
 * even if their owners leave.
 */
export function startCheckingForPlaintextLeaks(cluster: SimulatedCluster): void {
  const claims = cluster.hosts.flatMap((host) => cluster.ownEntryOf(host)?.body.claims ?? [])
  const prefixes = claims.map(({ prefix }) => prefix)
  const subnetsByHost = new Map(
    cluster.hosts.map((host) => [
      host,
      Object.groupBy(prefixes, ({ text }) => (text === cluster.subnetOf(host) ? 'own' : 'known')),
    ]),
  )
  cluster.checkKernel = (host) =>
    checkNoPlaintext(host, { known: [], own: [], ...subnetsByHost.get(host) })
}

export const natSiteFaultInjectors = {
  'deleted-device': (cluster, hosts) =>
    crashAndDamageKernels(cluster, hosts, (kernel) => kernel.removeLink(wireguardDeviceName)),
  'downed-device': (cluster, hosts) =>
    crashAndDamageKernels(cluster, hosts, (kernel) => kernel.setLink(wireguardDeviceName, 'down')),
  reboot: (cluster, hosts) => crashAndDamageKernels(cluster, hosts, (kernel) => kernel.reboot()),
  'blocked-port': (_swarm, hosts) => {
    for (const { wireguard } of hosts) wireguard.isBlocked = true
    return () => {
      for (const { wireguard } of hosts) wireguard.isBlocked = false
    }
  },
  'new-key': (cluster, hosts) => {
    for (const host of hosts) if (host.isRunning) restartWithEncryption(cluster, host, 'required')
    return noopRepair
  },
  'nat-forgets': ({ world }, hosts) => {
    for (const { wireguard } of hosts) wireguard.externalPort = 1_024 + world.random.below(60_000)
    return noopRepair
  },
} as const satisfies Record<string, SimulatedFaultInjector>

/** Applies `damage` to the hosts' kernels after killing their agents, so that the agents cannot repair the damage. */
function crashAndDamageKernels(
  cluster: SimulatedCluster,
  hosts: readonly SimulatedHost[],
  damage: (kernel: FakeKernel) => void,
): () => void {
  const affectedHosts = hosts.filter(({ isRunning }) => isRunning)
  for (const host of affectedHosts) {
    cluster.crash(host)
    damage(host.kernel)
    cluster.violations.push(...cluster.checkKernel(host))
  }
  return () => startStoppedHosts(cluster, affectedHosts)
}

function restartWithEncryption(
  cluster: SimulatedCluster,
  host: SimulatedHost,
  mode: 'off' | 'on' | 'required',
): void {
  cluster.crash(host)
  if (mode === 'off') host.encryption = undefined
  else
    enableEncryption(
      host,
      { isRequired: mode === 'required', isRelay: true },
      cluster.world.random.bytes(32),
    )
  startStoppedHosts(cluster, [host])
}

export const natSiteScenarios: readonly Scenario[] = [
  {
    name: 'nat-sites',
    guarantee:
      'sites with equal addresses reach each other, change relays within 15 s, and evict no living host',
    nodesMin: 6,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    run: natSites,
  },
  {
    name: 'rolling-encryption',
    guarantee:
      'a cluster goes from off to on to required and back, and each step interrupts traffic for less than 2 s',
    nodesMin: 3,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    run: rollingEncryption,
  },
]

function natSites(cluster: SimulatedCluster): void {
  const { hosts, world } = cluster
  const forbid = (...codes: readonly LogNote['code'][]) => {
    cluster.onNote = (note) => cluster.expect(!codes.includes(note.code), JSON.stringify(note))
  }
  spreadHostsOverNatSites(cluster, 2)
  forbid('node-down', 'missed-by-others', 'encrypted-path-silent')
  cluster.start(hosts, 500)
  cluster.settle('three sites', 30_000)
  cluster.monitor.runUnmeasured(90_000)
  startCheckingForPlaintextLeaks(cluster)

  forbid('node-evicted', 'eviction-pending', 'encrypted-path-silent')
  cluster.monitor.withTrafficChecks(() => {
    for (const host of hosts.slice(0, 4)) {
      cluster.crash(host)
      world.runFor(120_000)
      const states = cluster.running.map(
        ({ agent }) =>
          agent?.view().nodes.find(({ record }) => record.name === host.name)?.liveness,
      )
      cluster.expect(
        states.every((state) => state === 'agent-down'),
        `a stopped agent is ${states}`,
        host.name,
      )
      startStoppedHosts(cluster, [host])
      cluster.monitor.runUnmeasured(30_000)
    }
  })

  for (const relay of hosts.slice(0, 2)) {
    cluster.powerOff(relay)
    cluster.settle(`without ${relay.name}`, 15_000)
    cluster.powerOn(relay)
    cluster.settle(`${relay.name} is back`, 40_000)
    cluster.monitor.runUnmeasured(30_000)
  }

  natSiteFaultInjectors['deleted-device'](cluster, hosts.slice(-1))()
  cluster.settle('a deleted device', 30_000)
}

function rollingEncryption(cluster: SimulatedCluster): void {
  const { hosts, world } = cluster
  cluster.start(hosts, 500)
  cluster.settle('off')
  cluster.onNote = (note) =>
    cluster.expect(!/^(encrypt|path-|probes-)/.test(note.code), JSON.stringify(note))
  for (const mode of ['on', 'required', 'on', 'off'] as const) {
    for (const some of Map.groupBy(hosts, (_, index) => index % 3).values()) {
      world.runFor(10_000)
      for (const host of some) restartWithEncryption(cluster, host, mode)
      world.runFor(2_000)
      cluster.monitor.withTrafficChecks(() => {
        for (const host of hosts) cluster.monitor.onAdapterCall(host, 'tunnel')
      })
    }
    cluster.settle(mode)
  }
  cluster.expect(
    hosts.every(
      ({ kernel }) => !kernel.linkIndex(wireguardDeviceName) && !kernel.firewall.killSwitch,
    ),
    'something is left',
  )
}
