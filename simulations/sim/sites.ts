/** Network layouts, faults and scenarios for encrypted clusters with hosts behind NAT. */

import type { LogNote } from '../../src/core/note.ts'
import { addressOf } from '../literal.ts'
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
 * - The first `open` hosts are not behind NAT. Each gets a global IPv6 address, except the seed.
 * - The remaining hosts go behind NAT, in private networks that all use the same addresses.
 */
export function spreadHostsOverNatSites(swarm: SimulatedCluster, open: number): void {
  encryptAll(swarm)
  for (const [index, host] of swarm.hosts.slice(1, open).entries())
    swarm.place(host, [...uplinkAddressesOf(index, 5).slice(0, 1), addressOf(`2a00:1:${index}::1`)])
  for (const [index, host] of swarm.hosts.slice(open).entries()) {
    host.readdress(uplinkAddressesOf(Math.floor(index / siteCount), 9))
    host.location = locationBehindNat(addressOf(`203.0.113.${1 + (index % siteCount)}`))
  }
}

/**
 * Makes all hosts require encryption and puts them behind one router, which forwards ports to the seed. There is no NAT
 * between any two hosts.
 */
export function placeHostsBehindOneRouter(swarm: SimulatedCluster): void {
  const router = addressOf('198.51.100.1')
  const office = locationBehindNat(router)
  encryptAll(swarm)
  for (const host of swarm.hosts) host.location = office
  swarm.host(0).location = { site: office.site, publicAddress: router }
}

function encryptAll(swarm: SimulatedCluster): void {
  for (const host of swarm.hosts)
    enableEncryption(host, { isRequired: true, isRelay: true }, swarm.world.random.bytes(32))
  startWireguardKeepalives(swarm)
}

/** Starts the WireGuard devices' periodic keepalives, and gives each device its own external NAT port. */
export function startWireguardKeepalives({ hosts, world }: SimulatedCluster): void {
  for (const [index, { wireguard }] of hosts.entries()) wireguard.outsidePort = 1 + index
  const send = () => {
    for (const { wireguard } of hosts) wireguard.keepAlive()
    world.after(keepaliveMs, send)
  }
  send()
}

/**
 * From now on, checks that no host sends plaintext to the subnets that are claimed at this moment. Those subnets stay
 * in the check, whatever later happens to their owners.
 */
export function startCheckingForPlaintextLeaks(swarm: SimulatedCluster): void {
  const claims = swarm.hosts.flatMap((host) => swarm.ownEntryOf(host)?.body.claims ?? [])
  const prefixes = claims.map(({ prefix }) => prefix)
  const seen = new Map(
    swarm.hosts.map((host) => [
      host,
      Object.groupBy(prefixes, ({ text }) => (text === swarm.subnetOf(host) ? 'own' : 'known')),
    ]),
  )
  swarm.checkKernel = (host) => checkNoPlaintext(host, { known: [], own: [], ...seen.get(host) })
}

export const natSiteFaults = {
  'deleted-device': (swarm, hosts) =>
    breakDevices(swarm, hosts, (kernel) => kernel.removeLink(wireguardDeviceName)),
  'downed-device': (swarm, hosts) =>
    breakDevices(swarm, hosts, (kernel) => kernel.setLink(wireguardDeviceName, 'down')),
  reboot: (swarm, hosts) =>
    breakDevices(swarm, hosts, (kernel) => {
      for (const link of [wireguardDeviceName, 'starling0']) kernel.removeLink(link)
      for (const route of kernel.routes) if (route.owned) kernel.removeRoute(route)
      kernel.firewall = {}
      kernel.switchForwardingOff()
    }),
  'blocked-port': (_swarm, hosts) => {
    for (const { wireguard } of hosts) wireguard.isBlocked = true
    return () => {
      for (const { wireguard } of hosts) wireguard.isBlocked = false
    }
  },
  'new-key': (swarm, hosts) => {
    for (const host of hosts) if (host.isRunning) restartWith(swarm, host, 'required')
    return noopRepair
  },
  'nat-forgets': ({ world }, hosts) => {
    for (const { wireguard } of hosts) wireguard.outsidePort = 1_024 + world.random.below(60_000)
    return noopRepair
  },
} as const satisfies Record<string, SimulatedFaultInjector>

/** Applies `harm` to the hosts' kernels after killing their agents, so that the agents cannot repair the damage. */
function breakDevices(
  swarm: SimulatedCluster,
  hosts: readonly SimulatedHost[],
  harm: (kernel: FakeKernel) => void,
): () => void {
  const hit = hosts.filter(({ isRunning }) => isRunning)
  for (const host of hit) {
    swarm.crash(host)
    harm(host.kernel)
    swarm.violations.push(...swarm.checkKernel(host))
  }
  return () => startStoppedHosts(swarm, hit)
}

function restartWith(
  swarm: SimulatedCluster,
  host: SimulatedHost,
  mode: 'off' | 'on' | 'required',
): void {
  swarm.crash(host)
  if (mode === 'off') host.encryption = undefined
  else
    enableEncryption(
      host,
      { isRequired: mode === 'required', isRelay: true },
      swarm.world.random.bytes(32),
    )
  startStoppedHosts(swarm, [host])
}

export const natSiteScenarios: readonly Scenario[] = [
  {
    name: 'nat-sites',
    promise:
      'sites with equal addresses reach each other, change relays within 15 s, and evict no living host',
    nodesMin: 6,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    play: natSites,
  },
  {
    name: 'rolling-encryption',
    promise:
      'a cluster goes from off to on to required and back, and each step interrupts traffic for less than 2 s',
    nodesMin: 3,
    seeds: firstHostAsSeed,
    pool: defaultScenarioPool,
    play: rollingEncryption,
  },
]

function natSites(swarm: SimulatedCluster): void {
  const { hosts, world } = swarm
  const forbid = (...codes: readonly LogNote['code'][]) => {
    swarm.onNote = (note) => swarm.expect(!codes.includes(note.code), JSON.stringify(note))
  }
  spreadHostsOverNatSites(swarm, 2)
  forbid('node-down', 'missed-by-others', 'encrypted-path-silent')
  swarm.start(hosts, 500)
  swarm.settle('three sites', 30_000)
  swarm.referee.rest(90_000)
  startCheckingForPlaintextLeaks(swarm)

  forbid('node-evicted', 'eviction-pending', 'encrypted-path-silent')
  swarm.referee.keepTraffic(() => {
    for (const host of hosts.slice(0, 4)) {
      swarm.crash(host)
      world.runFor(120_000)
      const states = swarm.running.map(
        ({ agent }) =>
          agent?.view().nodes.find(({ record }) => record.name === host.name)?.liveness,
      )
      swarm.expect(
        states.every((state) => state === 'agent-down'),
        `a stopped agent is ${states}`,
        host.name,
      )
      startStoppedHosts(swarm, [host])
      swarm.referee.rest(30_000)
    }
  })

  for (const relay of hosts.slice(0, 2)) {
    swarm.powerOff(relay)
    swarm.settle(`without ${relay.name}`, 15_000)
    swarm.powerOn(relay)
    swarm.settle(`${relay.name} is back`, 40_000)
    swarm.referee.rest(30_000)
  }

  natSiteFaults['deleted-device'](swarm, hosts.slice(-1))()
  swarm.settle('a deleted device', 30_000)
}

function rollingEncryption(swarm: SimulatedCluster): void {
  const { hosts, world } = swarm
  swarm.start(hosts, 500)
  swarm.settle('off')
  swarm.onNote = (note) =>
    swarm.expect(!/^(encrypt|path-|probes-)/.test(note.code), JSON.stringify(note))
  for (const mode of ['on', 'required', 'on', 'off'] as const) {
    for (const some of Map.groupBy(hosts, (_, index) => index % 3).values()) {
      world.runFor(10_000)
      for (const host of some) restartWith(swarm, host, mode)
      world.runFor(2_000)
      swarm.referee.keepTraffic(() => {
        for (const host of hosts) swarm.referee.called(host, 'tunnel')
      })
    }
    swarm.settle(mode)
  }
  swarm.expect(
    hosts.every(
      ({ kernel }) => !kernel.linkIndex(wireguardDeviceName) && !kernel.firewall.killSwitch,
    ),
    'something is left',
  )
}
