/** The faults that the simulator can inject. */

import { insiderAttacks } from '../insider/record-attacks.ts'
import { parsePrefixOrThrow } from '../parse-or-throw.ts'
import type { SimulatedCluster } from './cluster.ts'
import type { AdapterCallKind } from './fake-kernel-adapters.ts'
import { adapterCallKinds } from './fake-kernel-adapters.ts'
import type { AdapterFault, SimulatedHost } from './host.ts'
import { ownedRoutesOf } from './scenario.ts'
import { randomUnderlayConditions } from './underlay.ts'

/** Injects a fault and returns a function that repairs it. Hosts to which the fault cannot apply are skipped. */
export type SimulatedFaultInjector = (
  cluster: SimulatedCluster,
  hosts: readonly SimulatedHost[],
) => () => void

export const noopRepair = (): void => undefined
const congestionDelayMs = 700
/** The write delay of a slow disk. It is longer than any command waits for a write. */
const slowDiskMs = 3_000
const clockStepMs = 3_600_000

const restartDelaysMs = [0, 10_000, 20_000, 30_000]
/** How long a malicious member takes to connect to most nodes. */
const insiderConnectMs = 2_000
/**
 * The attacks that must fail even while other faults are active. Some attacks are left out because they can succeed
 * during a fault. For example, an attacker can evict a node that is down.
 */
const attacksThatMustFail = Object.entries(insiderAttacks).flatMap(([name, publish]) =>
  /^(eviction|backdated|fenced|addresses)/.test(name) ? [] : [publish],
)

export const simulatedFaultInjectors = {
  crash: (cluster, hosts) => {
    const hit = hosts.filter((host) => host.isRunning)
    for (const host of hit) cluster.crash(host)
    return () => startStoppedHosts(cluster, hit)
  },
  'power-off': (cluster, hosts) => {
    for (const host of hosts) if (host.isRunning) cluster.powerOff(host)
    return () => {
      for (const host of hosts)
        if (cluster.hosts.includes(host) && cluster.network.isPoweredOff(host.config.self))
          cluster.powerOn(host)
    }
  },
  freeze: (_swarm, hosts) => {
    const hit = hosts.filter((host) => host.isRunning)
    for (const host of hit) host.freeze()
    return () => {
      for (const host of hit) host.thaw()
    }
  },
  partition: (cluster, hosts) => {
    cluster.partition([cluster.hosts.filter((host) => !hosts.includes(host)), hosts])
    return () => cluster.heal()
  },
  // Reinstalls a host, which erases its disk. This is done only if another host has a copy of its latest record, so
  // that the record is not lost.
  'set-up-anew': (cluster, [host]) => {
    const { network } = cluster
    const canReinstall =
      host && !network.isPoweredOff(host.config.self) && cluster.isRecordReplicated(host)
    if (host?.isRunning && canReinstall && cluster.hosts.includes(host)) cluster.reinstall(host)
    return noopRepair
  },
  // Drops messages from the hosts, but delivers messages to them.
  'one-way': (cluster, hosts) => {
    const ids = (some: readonly SimulatedHost[]) => some.map(({ config }) => config.self)
    const others = cluster.hosts.filter((host) => !hosts.includes(host))
    cluster.network.mute(ids(hosts), ids(others))
    return () => cluster.network.unmute()
  },
  clog: (cluster, hosts) => {
    for (const { config } of hosts) cluster.network.setExtraLatency(config.self, congestionDelayMs)
    return () => {
      for (const { config } of hosts) cluster.network.setExtraLatency(config.self, 0)
    }
  },
  'slow-kernel': (_swarm, hosts) => injectAdapterFault(hosts, () => adapterCallKinds, 'slow'),
  'slow-ports': randomAdapterFault('slow'),
  'failing-ports': randomAdapterFault('failing'),
  'hung-ports': randomAdapterFault('hung'),
  'slow-disk': (_swarm, hosts) => {
    for (const { store } of hosts) store.delayMs = slowDiskMs
    return () => {
      for (const { store } of hosts) store.delayMs = 0
    }
  },
  'hung-disk': (_swarm, hosts) => injectDiskFault(hosts, 'hung'),
  'full-disk': (_swarm, hosts) => injectDiskFault(hosts, 'full'),
  revoke: (cluster, hosts) => {
    for (const host of hosts) cluster.revoke(host)
    return () => reissueCertificates(cluster, hosts)
  },
  // Issues a certificate that assigns another host's subnet to this host, so the other host must give the subnet up.
  // The repair issues a normal certificate again.
  pin: (cluster, [host]) => {
    const other = cluster.running.find((each) => each !== host)
    const subnet = other && cluster.subnetOf(other)
    if (!host || !subnet) return noopRepair
    cluster.issueCertificate(host, [parsePrefixOrThrow(subnet)])
    return () => reissueCertificates(cluster, [host])
  },
  // Changes the hosts' addresses. The seed is skipped, because hosts without stored state must be able to find it.
  readdress: (cluster, hosts) => {
    const [seed] = cluster.hosts
    for (const host of hosts) if (host !== seed && host.isRunning) cluster.assignNewAddresses(host)
    return noopRepair
  },
  // Moves hosts to other LANs, behind a router. The repair moves them back, except for the first one moved.
  move: (cluster, hosts) => {
    const [seed] = cluster.hosts
    const hit = hosts.filter((host) => host !== seed && host.isRunning)
    for (const [index, host] of hit.entries()) cluster.assignNewAddresses(host, 1 + (index % 2))
    return () => {
      for (const host of hit.slice(1))
        if (cluster.hosts.includes(host)) cluster.assignNewAddresses(host)
    }
  },
  underlay: ({ world }, hosts) => {
    const drawn = randomUnderlayConditions(world.random)
    for (const { kernel } of hosts) kernel.conditions = drawn
    return () => {
      for (const { kernel } of hosts) kernel.conditions = {}
    }
  },
  'clock-step': (cluster, hosts) => {
    const hit = hosts.filter((host) => host.isRunning)
    for (const [index, host] of hit.entries()) {
      host.setClockSkew(index % 2 === 0 ? clockStepMs : -clockStepMs)
      cluster.crash(host)
    }
    startStoppedHosts(cluster, hit)
    return () => {
      for (const host of hit) host.setClockSkew(0)
    }
  },
  'mass-restart': (cluster) => {
    const hit = cluster.running
    for (const host of hit) cluster.crash(host)
    cluster.forgetUnstored()
    startStoppedHosts(cluster, hit)
    return noopRepair
  },
  // Restarts each agent and crashes it at one of its first three disk writes.
  'crash-at-write': (cluster, hosts) => {
    const hit = hosts.filter((host) => host.isRunning)
    for (const [index, host] of hit.entries()) {
      cluster.crash(host)
      host.crashAt = { write: 1 + (index % 3), moment: index % 2 === 0 ? 'before' : 'after' }
    }
    startStoppedHosts(cluster, hit)
    return () => {
      for (const host of hit) host.crashAt = undefined
      // Try the restart several times, because an agent on a slow disk may not have crashed yet.
      for (const laterMs of restartDelaysMs)
        cluster.world.after(laterMs, () => startStoppedHosts(cluster, hit))
    }
  },
  aliens: (cluster, hosts) => {
    const planted = hosts.flatMap((host, index) => {
      const prefix = parsePrefixOrThrow(`172.16.${4 * (index % 64)}.0/22`)
      // Like `ip route add`, do nothing if the route already exists.
      if (host.kernel.routes.some((route) => route.prefix.text === prefix.text)) return []
      const route = { prefix, metric: 0, target: { type: 'unreachable' } as const }
      cluster.addAlienRoute(host, route)
      return [{ host, route }]
    })
    return () => {
      for (const { host, route } of planted) cluster.removeAlienRoute(host, route)
    }
  },
  containers: (cluster, hosts) => {
    for (const host of hosts) cluster.allocateWithoutWaiting(host)
    return () => {
      for (const host of hosts) cluster.releaseWithoutWaiting(host)
    }
  },
  'link-flap': (_swarm, hosts) => {
    for (const host of hosts) host.kernel.setLink('eth0', 'down')
    return () => {
      for (const host of hosts) host.kernel.setLink('eth0', 'up')
    }
  },
  drift: (_swarm, hosts) => {
    for (const host of hosts)
      for (const route of ownedRoutesOf(host)) host.kernel.removeRoute(route)
    return noopRepair
  },
  overrun: (_swarm, hosts) => {
    for (const host of hosts) host.kernel.simulateOverrun('simulated')
    return noopRepair
  },
  'failing-writes': (_swarm, hosts) => {
    for (const host of hosts) host.kernel.failWrites(3)
    return noopRepair
  },
  // Restarts each agent as a simulated newer version. An agent that was already upgraded is rolled back instead.
  upgrade: (cluster, hosts) => {
    const hit = hosts.filter((host) => host.isRunning)
    for (const host of hit) {
      cluster.crash(host)
      host.isUpgraded = !host.isUpgraded
    }
    startStoppedHosts(cluster, hit)
    return noopRepair
  },
  // Backs up the host's state when the fault starts, and restores the backup when it ends.
  'restored-state': (cluster, [host]) => {
    if (!host) return noopRepair
    const copy = host.store.load()
    return () => {
      if (host.isRunning) cluster.crash(host)
      cluster.restoreBackup(host, copy)
      startStoppedHosts(cluster, [host])
    }
  },
  'copied-identity': (cluster, [host]) => {
    if (!host?.isRunning) return noopRepair
    const copy = cluster.startClone(host)
    return () => cluster.removeClone(copy)
  },
  insider: (cluster, hosts) => {
    const { world } = cluster
    const [publish] = world.random.sample(attacksThatMustFail, 1)
    const member = cluster.addCompromisedMember()
    world.after(insiderConnectMs, () => {
      if (publish)
        member.publish(
          publish,
          hosts.flatMap((host) => cluster.ownEntryOf(host) ?? []),
        )
    })
    return () => member.stop()
  },
} as const satisfies Record<string, SimulatedFaultInjector>

/**
 * Creates a fault that makes an agent's calls to its I/O adapters fail, slow down or hang. The affected kinds of calls
 * are chosen at random. About half of the agents are restarted first, so that they cannot rely on the cached results
 * of earlier calls.
 */
function randomAdapterFault(fault: AdapterFault): SimulatedFaultInjector {
  return (cluster, hosts) => {
    const { random } = cluster.world
    const restarted = hosts.filter((host) => host.isRunning && random.chance(0.5))
    for (const host of restarted) cluster.crash(host)
    startStoppedHosts(cluster, restarted)
    return injectAdapterFault(
      hosts,
      () => random.sample(adapterCallKinds, 1 + random.below(5)),
      fault,
    )
  }
}

function injectAdapterFault(
  hosts: readonly SimulatedHost[],
  chooseCallKinds: () => readonly AdapterCallKind[],
  fault: AdapterFault,
): () => void {
  for (const { adapterFaults } of hosts)
    for (const port of chooseCallKinds()) adapterFaults.set(port, fault)
  return () => {
    for (const { adapterFaults } of hosts) adapterFaults.clear()
  }
}

function injectDiskFault(hosts: readonly SimulatedHost[], state: 'hung' | 'full'): () => void {
  for (const { store } of hosts) store.state = state
  return () => {
    for (const { store } of hosts) store.state = 'well'
  }
}

/**
 * Issues new certificates. Skips hosts that a reinstall has replaced, because their old identities need no
 * certificate.
 */
function reissueCertificates(cluster: SimulatedCluster, hosts: readonly SimulatedHost[]): void {
  for (const host of hosts) if (cluster.hosts.includes(host)) cluster.issueCertificate(host)
}

export function startStoppedHosts(
  cluster: SimulatedCluster,
  hosts: readonly SimulatedHost[],
): void {
  cluster.start(
    hosts.filter((host) => cluster.hosts.includes(host) && !host.isRunning),
    0,
  )
}
