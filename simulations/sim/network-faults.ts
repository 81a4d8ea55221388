/**
 * Faults that test how agents detect their place in the network. They move hosts between networks, add routing rules
 * or interfaces, and cause badly timed dials.
 */

import { defaultTiming } from '../../src/core/vocabulary/config.ts'
import { parseAddressOrThrow, parsePrefixOrThrow } from '../parse-or-throw.ts'
import type { SimulatedCluster } from './cluster.ts'
import {
  noopRepair,
  type SimulatedFaultInjector,
  simulatedFaultInjectors,
  startStoppedHosts,
} from './faults.ts'
import type { SimulatedHost } from './host.ts'
import { uplinkIfindex } from './kernel.ts'
import { locationBehindNat, type NetworkLocation } from './location.ts'

const homeNetwork = locationBehindNat(parseAddressOrThrow('203.0.113.77'))
/**
 * When a fault moves a host to another network, the host stays there for at least this long. That gives its agent time
 * to detect the new network's NAT.
 */
const visitMsMin = 10_000

export const networkFaultInjectors = {
  // Diverts all traffic with a policy rule, as another VPN does when it uses an exit node.
  'policy-rule': (_swarm, hosts) => {
    const target = {
      type: 'via',
      nextHop: parseAddressOrThrow('100.64.0.1'),
      ifindex: uplinkIfindex,
    } as const
    const route = {
      prefix: parsePrefixOrThrow('0.0.0.0/0'),
      metric: 0,
      otherTable: 52,
      target,
      owned: false,
    }
    for (const { kernel } of hosts) {
      kernel.putRoute(route)
      kernel.setRule(52, 'present')
    }
    return () => {
      for (const { kernel } of hosts) {
        kernel.setRule(52, 'absent')
        kernel.removeRoute(route)
      }
    }
  },
  // Gives each host a second interface on a private network, and makes the host connect through it. When the fault is
  // repaired, only half of the hosts lose the interface again.
  'second-interface': (cluster, hosts) => {
    for (const host of hosts)
      cluster.setPrivateAddress(
        host,
        parseAddressOrThrow(`10.77.0.${1 + cluster.hosts.indexOf(host)}`),
      )
    return () => {
      for (const host of hosts.filter((_, at) => at % 2 === 1))
        cluster.setPrivateAddress(host, undefined)
    }
  },
  // Restarts a host and delays its first connection, so that the initial sync cannot finish before the join timeout.
  'late-seed': (cluster, hosts) => {
    const { network, world } = cluster
    const host = hosts.at(-1)
    if (!host?.isRunning || host === cluster.host(0)) return noopRepair
    const { self } = host.config
    cluster.crash(host)
    network.mute(
      [self],
      cluster.hosts.map(({ config }) => config.self),
    )
    startStoppedHosts(cluster, [host])
    world.runFor(defaultTiming.joinTimeoutMs - 200)
    network.unmute()
    network.setExtraLatency(self, 500)
    host.connectNow(cluster.host(0))
    world.runFor(1_000)
    network.setExtraLatency(self, 0)
    return noopRepair
  },
} as const satisfies Record<string, SimulatedFaultInjector>

export const faultsThatMoveHosts = {
  travel: (cluster, hosts) => relocateTemporarily(cluster, hosts, () => homeNetwork),
  // Moves a host to a home network, then brings it back and reinstalls it under a new identity. Peers believe that the
  // old identity is still on the home network, until the operator evicts it.
  'return-set-up-anew': (cluster, hosts) => {
    const host = hosts.findLast(({ location }) => location.natAddress)
    if (!host) return noopRepair
    const { location, uplinkAddresses } = host
    cluster.relocate(host, homeNetwork)
    cluster.world.runFor(visitMsMin)
    cluster.relocate(host, location, uplinkAddresses)
    return simulatedFaultInjectors['set-up-anew'](cluster, [host])
  },
  'visit-a-site': (cluster, hosts) =>
    relocateTemporarily(
      cluster,
      hosts,
      ({ site }) =>
        cluster.hosts.findLast(({ location }) => location.natAddress && location.site !== site)
          ?.location,
    ),
  'guest-network': (cluster, hosts) => {
    // Move the hosts to a separate "guest" LAN behind the same NAT. A moved host keeps adding temporary routes to
    // retest direct paths to its peers, so set `hasBlockedPaths` to make the checkers ignore temporary routes.
    cluster.hasBlockedPaths = true
    return relocateTemporarily(
      cluster,
      hosts,
      ({ natAddress }) => natAddress && locationBehindNat(natAddress, 'guests'),
    )
  },
  // Makes dial-backs fail. A dial-back is a connection that a peer opens to test whether a host is reachable. The
  // hosts' agents are restarted to trigger dial-backs during the fault.
  'lost-dial-backs': (cluster, hosts) => {
    const hit = hosts.filter(({ isRunning }) => isRunning)
    for (const host of hit) {
      cluster.network.nodesLosingDialBacks.add(host.config.self)
      cluster.crash(host)
    }
    startStoppedHosts(cluster, hit)
    return () => {
      for (const { config } of hit) cluster.network.nodesLosingDialBacks.delete(config.self)
    }
  },
} as const satisfies Record<string, SimulatedFaultInjector>

/**
 * Picks one host that is behind NAT, and moves it to the location that `destination` returns. Returns a repair
 * function, which usually restores the host's previous location and addresses.
 */
function relocateTemporarily(
  cluster: SimulatedCluster,
  hosts: readonly SimulatedHost[],
  destination: (from: NetworkLocation) => NetworkLocation | undefined,
): () => void {
  const { random } = cluster.world
  const host = hosts.findLast(({ location }) => location.natAddress)
  const to = host && destination(host.location)
  if (!host || !to) return noopRepair
  const { location: from, uplinkAddresses } = host
  cluster.relocate(host, to)
  cluster.world.runFor(visitMsMin)
  return () => {
    if (cluster.hosts.includes(host) && random.chance(0.7))
      cluster.relocate(host, from, uplinkAddresses)
  }
}
