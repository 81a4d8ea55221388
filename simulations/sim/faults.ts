/** The faults that the simulator can inject. */

import { attacksUsingRecords } from '../insider/record-attacks.ts'
import { prefixOf } from '../literal.ts'
import type { SimulatedCluster } from './cluster.ts'
import type { AdapterFault, SimulatedHost } from './host.ts'
import type { AdapterCallKind } from './host-ports.ts'
import { adapterCallKinds } from './host-ports.ts'
import { ownedRoutesOf } from './scenario.ts'
import { randomUnderlayConditions } from './underlay.ts'

/** Injects a fault and returns a function that repairs it. Hosts to which the fault cannot apply are skipped. */
export type SimulatedFaultInjector = (
  swarm: SimulatedCluster,
  hosts: readonly SimulatedHost[],
) => () => void

export const noopRepair = (): void => undefined
const clogMs = 700
/** The write delay of a slow disk. It is longer than any command waits for a write. */
const slowDiskMs = 3_000
const clockStepMs = 3_600_000

const restartsMs = [0, 10_000, 20_000, 30_000]
/** How long a malicious member takes to connect to most nodes. */
const connectedMs = 2_000
/**
 * The attacks that must fail even while other faults are active. Some attacks are left out because they can succeed
 * during a fault. For example, an attacker can evict a node that is down.
 */
const forbiddenAttacks = Object.entries(attacksUsingRecords).flatMap(([name, publish]) =>
  /^(eviction|backdated|fenced|addresses)/.test(name) ? [] : [publish],
)

export const faults = {
  crash: (swarm, hosts) => {
    const hit = hosts.filter((host) => host.isRunning)
    for (const host of hit) swarm.crash(host)
    return () => startStoppedHosts(swarm, hit)
  },
  'power-off': (swarm, hosts) => {
    for (const host of hosts) if (host.isRunning) swarm.powerOff(host)
    return () => {
      for (const host of hosts) if (swarm.network.isDark(host.config.self)) swarm.powerOn(host)
    }
  },
  freeze: (_swarm, hosts) => {
    const hit = hosts.filter((host) => host.isRunning)
    for (const host of hit) host.freeze()
    return () => {
      for (const host of hit) host.thaw()
    }
  },
  partition: (swarm, hosts) => {
    swarm.partition([swarm.hosts.filter((host) => !hosts.includes(host)), hosts])
    return () => swarm.heal()
  },
  // Reinstalls a host, which erases its disk. This is done only if another host has a copy of its latest record, so
  // that the record is not lost.
  'set-up-anew': (swarm, [host]) => {
    const { network } = swarm
    const isMet = host && !network.isDark(host.config.self) && swarm.isRecordReplicated(host)
    if (host?.isRunning && isMet) swarm.setUpAnew(host)
    return noopRepair
  },
  // Drops messages from the hosts, but delivers messages to them.
  'one-way': (swarm, hosts) => {
    const ids = (some: readonly SimulatedHost[]) => some.map(({ config }) => config.self)
    const others = swarm.hosts.filter((host) => !hosts.includes(host))
    swarm.network.mute(ids(hosts), ids(others))
    return () => swarm.network.unmute()
  },
  clog: (swarm, hosts) => {
    for (const { config } of hosts) swarm.network.clog(config.self, clogMs)
    return () => {
      for (const { config } of hosts) swarm.network.clog(config.self, 0)
    }
  },
  'slow-kernel': (_swarm, hosts) => spoilPorts(hosts, () => adapterCallKinds, 'slow'),
  'slow-ports': somePorts('slow'),
  'failing-ports': somePorts('failing'),
  'hung-ports': somePorts('hung'),
  'slow-disk': (_swarm, hosts) => {
    for (const { store } of hosts) store.delayMs = slowDiskMs
    return () => {
      for (const { store } of hosts) store.delayMs = 0
    }
  },
  'hung-disk': (_swarm, hosts) => spoil(hosts, 'hung'),
  'full-disk': (_swarm, hosts) => spoil(hosts, 'full'),
  revoke: (swarm, hosts) => {
    for (const host of hosts) swarm.revoke(host)
    return () => certifyAnew(swarm, hosts)
  },
  // Issues a certificate that assigns another host's subnet to this host, so the other host must give the subnet up.
  // The repair issues a normal certificate again.
  pin: (swarm, [host]) => {
    const other = swarm.running.find((each) => each !== host)
    const subnet = other && swarm.subnetOf(other)
    if (!host || !subnet) return noopRepair
    swarm.certify(host, [prefixOf(subnet)])
    return () => certifyAnew(swarm, [host])
  },
  // Changes the hosts' addresses. The seed is skipped, because hosts without stored state must be able to find it.
  readdress: (swarm, hosts) => {
    const [seed] = swarm.hosts
    for (const host of hosts) if (host !== seed && host.isRunning) swarm.readdress(host)
    return noopRepair
  },
  // Moves hosts to other LANs, behind a router. The repair moves them back, except for the first one moved.
  move: (swarm, hosts) => {
    const [seed] = swarm.hosts
    const hit = hosts.filter((host) => host !== seed && host.isRunning)
    for (const [index, host] of hit.entries()) swarm.readdress(host, 1 + (index % 2))
    return () => {
      for (const host of hit.slice(1)) if (swarm.hosts.includes(host)) swarm.readdress(host)
    }
  },
  underlay: ({ world }, hosts) => {
    const drawn = randomUnderlayConditions(world.random)
    for (const { kernel } of hosts) kernel.conditions = drawn
    return () => {
      for (const { kernel } of hosts) kernel.conditions = {}
    }
  },
  'clock-step': (swarm, hosts) => {
    const hit = hosts.filter((host) => host.isRunning)
    for (const [index, host] of hit.entries()) {
      host.setClock(index % 2 === 0 ? clockStepMs : -clockStepMs)
      swarm.crash(host)
    }
    startStoppedHosts(swarm, hit)
    return () => {
      for (const host of hit) host.setClock(0)
    }
  },
  'mass-restart': (swarm) => {
    const hit = swarm.running
    for (const host of hit) swarm.crash(host)
    swarm.forgetUnstored()
    startStoppedHosts(swarm, hit)
    return noopRepair
  },
  // Restarts each agent and crashes it at one of its first three disk writes.
  'crash-at-write': (swarm, hosts) => {
    const hit = hosts.filter((host) => host.isRunning)
    for (const [index, host] of hit.entries()) {
      swarm.crash(host)
      host.crashAt = { write: 1 + (index % 3), moment: index % 2 === 0 ? 'before' : 'after' }
    }
    startStoppedHosts(swarm, hit)
    return () => {
      for (const host of hit) host.crashAt = undefined
      // Restart the crashed agents at several later times. An agent may still be in the slow disk write that is set to
      // crash it, so a single immediate restart could miss it.
      for (const laterMs of restartsMs)
        swarm.world.after(laterMs, () => startStoppedHosts(swarm, hit))
    }
  },
  aliens: (swarm, hosts) => {
    const planted = hosts.flatMap((host, index) => {
      const prefix = prefixOf(`172.16.${4 * (index % 64)}.0/22`)
      // Like `ip route add`, do nothing if the route already exists.
      if (host.kernel.routes.some((route) => route.prefix.text === prefix.text)) return []
      const route = { prefix, metric: 0, target: { type: 'unreachable' } as const }
      swarm.plant(host, route)
      return [{ host, route }]
    })
    return () => {
      for (const { host, route } of planted) swarm.unplant(host, route)
    }
  },
  containers: (swarm, hosts) => {
    for (const host of hosts) swarm.tryAllocate(host)
    return () => {
      for (const host of hosts) swarm.tryRelease(host)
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
    for (const host of hosts) host.kernel.overrun('simulated')
    return noopRepair
  },
  'failing-writes': (_swarm, hosts) => {
    for (const host of hosts) host.kernel.failWrites(3)
    return noopRepair
  },
  // Restarts each agent as a simulated newer version. An agent that was already upgraded is rolled back instead.
  upgrade: (swarm, hosts) => {
    const hit = hosts.filter((host) => host.isRunning)
    for (const host of hit) {
      swarm.crash(host)
      host.isUpgraded = !host.isUpgraded
    }
    startStoppedHosts(swarm, hit)
    return noopRepair
  },
  // Backs up the host's state when the fault starts, and restores the backup when it ends.
  'restored-state': (swarm, [host]) => {
    if (!host) return noopRepair
    const copy = host.store.load()
    return () => {
      if (host.isRunning) swarm.crash(host)
      swarm.restore(host, copy)
      startStoppedHosts(swarm, [host])
    }
  },
  'copied-identity': (swarm, [host]) => {
    if (!host?.isRunning) return noopRepair
    const copy = swarm.copy(host)
    return () => swarm.endCopy(copy)
  },
  insider: (swarm, hosts) => {
    const { world } = swarm
    const [publish] = world.random.sample(forbiddenAttacks, 1)
    const member = swarm.insider()
    world.after(connectedMs, () => {
      if (publish)
        member.publish(
          publish,
          hosts.flatMap((host) => swarm.ownEntryOf(host) ?? []),
        )
    })
    return () => member.end()
  },
} as const satisfies Record<string, SimulatedFaultInjector>

/**
 * Creates a fault that makes an agent's calls to its I/O adapters fail, slow down or hang. The affected kinds of calls
 * are chosen at random. About half of the agents are restarted first, so that they cannot rely on the cached results
 * of earlier calls.
 */
function somePorts(fault: AdapterFault): SimulatedFaultInjector {
  return (swarm, hosts) => {
    const { random } = swarm.world
    const restarted = hosts.filter((host) => host.isRunning && random.chance(0.5))
    for (const host of restarted) swarm.crash(host)
    startStoppedHosts(swarm, restarted)
    return spoilPorts(hosts, () => random.sample(adapterCallKinds, 1 + random.below(5)), fault)
  }
}

function spoilPorts(
  hosts: readonly SimulatedHost[],
  ports: () => readonly AdapterCallKind[],
  fault: AdapterFault,
): () => void {
  for (const { portFaults } of hosts) for (const port of ports()) portFaults.set(port, fault)
  return () => {
    for (const { portFaults } of hosts) portFaults.clear()
  }
}

function spoil(hosts: readonly SimulatedHost[], state: 'hung' | 'full'): () => void {
  for (const { store } of hosts) store.state = state
  return () => {
    for (const { store } of hosts) store.state = 'well'
  }
}

/**
 * Issues new certificates. Skips hosts that a reinstall has replaced, because their old identities need no
 * certificate.
 */
function certifyAnew(swarm: SimulatedCluster, hosts: readonly SimulatedHost[]): void {
  for (const host of hosts) if (swarm.hosts.includes(host)) swarm.certify(host)
}

export function startStoppedHosts(swarm: SimulatedCluster, hosts: readonly SimulatedHost[]): void {
  swarm.start(
    hosts.filter((host) => swarm.hosts.includes(host) && !host.isRunning),
    0,
  )
}
