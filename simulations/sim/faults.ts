/** The faults that the simulator can cause. */

import { words } from '../insider/words.ts'
import { prefixOf } from '../literal.ts'
import type { Host, PortFault } from './host.ts'
import type { PortName } from './host-ports.ts'
import { portNames } from './host-ports.ts'
import { ownedBy } from './scenario.ts'
import type { Swarm } from './swarm.ts'
import { drawConditions } from './underlay.ts'

/** Causes a fault and returns a function that fixes it. Skips hosts for which it is impossible. */
export type Fault = (swarm: Swarm, hosts: readonly Host[]) => () => void

export const nothing = (): void => undefined
const clogMs = 700
/** Longer than any command waits for the disk. */
const slowDiskMs = 3_000
const clockStepMs = 3_600_000

const restartsMs = [0, 10_000, 20_000, 30_000]
/** How long an insider takes to connect to most nodes. */
const connectedMs = 2_000
/**
 * Attacks that must never succeed. Excluded are those that a member may win during a storm: evicting absent nodes,
 * taking a subnet held for less than the tenure, or being awarded unused addresses.
 */
const unlawful = Object.entries(words).flatMap(([name, publish]) =>
  /^(eviction|backdated|fenced|addresses)/.test(name) ? [] : [publish],
)

export const faults = {
  crash: (swarm, hosts) => {
    const hit = hosts.filter((host) => host.isRunning)
    for (const host of hit) swarm.crash(host)
    return () => start(swarm, hit)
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
  // If the host was alone in its part of the network, its last records disappear with its state.
  'set-up-anew': (swarm, [host]) => {
    const { network } = swarm
    const isMet = host && !network.isDark(host.config.self) && swarm.isReachable(host)
    if (host?.isRunning && isMet) swarm.setUpAnew(host)
    return nothing
  },
  // Their messages are lost, but those to them arrive.
  'one-way': (swarm, hosts) => {
    const ids = (some: readonly Host[]) => some.map(({ config }) => config.self)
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
  'slow-kernel': (_swarm, hosts) => spoilPorts(hosts, () => portNames, 'slow'),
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
  // Pins another host's subnet to this one. The holder gives it up until a later certificate no longer contains the
  // pin.
  pin: (swarm, [host]) => {
    const other = swarm.running.find((each) => each !== host)
    const subnet = other && swarm.subnetOf(other)
    if (!host || !subnet) return nothing
    swarm.certify(host, [prefixOf(subnet)])
    return () => certifyAnew(swarm, [host])
  },
  // The seed keeps its address, because hosts without state must find it.
  readdress: (swarm, hosts) => {
    const [seed] = swarm.hosts
    for (const host of hosts) if (host !== seed && host.isRunning) swarm.readdress(host)
    return nothing
  },
  // Moves hosts behind a router, or back.
  move: (swarm, hosts) => {
    const [seed] = swarm.hosts
    const hit = hosts.filter((host) => host !== seed && host.isRunning)
    for (const [index, host] of hit.entries()) swarm.readdress(host, 1 + (index % 2))
    return () => {
      for (const host of hit.slice(1)) if (swarm.hosts.includes(host)) swarm.readdress(host)
    }
  },
  underlay: ({ world }, hosts) => {
    const drawn = drawConditions(world.random)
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
    start(swarm, hit)
    return () => {
      for (const host of hit) host.setClock(0)
    }
  },
  'mass-restart': (swarm) => {
    const hit = swarm.running
    for (const host of hit) swarm.crash(host)
    swarm.forgetUnstored()
    start(swarm, hit)
    return nothing
  },
  // Ends each process at a write after its next start.
  'crash-at-write': (swarm, hosts) => {
    const hit = hosts.filter((host) => host.isRunning)
    for (const [index, host] of hit.entries()) {
      swarm.crash(host)
      host.crashAt = { write: 1 + (index % 3), moment: index % 2 === 0 ? 'before' : 'after' }
    }
    start(swarm, hit)
    return () => {
      for (const host of hit) host.crashAt = undefined
      // A slow disk may end a process that was selected earlier.
      for (const laterMs of restartsMs) swarm.world.after(laterMs, () => start(swarm, hit))
    }
  },
  aliens: (swarm, hosts) => {
    const planted = hosts.flatMap((host, index) => {
      const prefix = prefixOf(`172.16.${4 * (index % 64)}.0/22`)
      // Like `ip route add`, does nothing if the key is taken.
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
    for (const host of hosts) for (const route of ownedBy(host)) host.kernel.removeRoute(route)
    return nothing
  },
  overrun: (_swarm, hosts) => {
    for (const host of hosts) host.kernel.overrun('simulated')
    return nothing
  },
  'failing-writes': (_swarm, hosts) => {
    for (const host of hosts) host.kernel.failWrites(3)
    return nothing
  },
  // To the later version or back.
  upgrade: (swarm, hosts) => {
    const hit = hosts.filter((host) => host.isRunning)
    for (const host of hit) {
      swarm.crash(host)
      host.isUpgraded = !host.isUpgraded
    }
    start(swarm, hit)
    return nothing
  },
  // Restores a copy from the start of the fault.
  'restored-state': (swarm, [host]) => {
    if (!host) return nothing
    const copy = host.store.load()
    return () => {
      if (host.isRunning) swarm.crash(host)
      swarm.restore(host, copy)
      start(swarm, [host])
    }
  },
  'copied-identity': (swarm, [host]) => {
    if (!host?.isRunning) return nothing
    const copy = swarm.copy(host)
    return () => swarm.endCopy(copy)
  },
  insider: (swarm, hosts) => {
    const { world } = swarm
    const [publish] = world.random.sample(unlawful, 1)
    const member = swarm.insider()
    world.after(connectedMs, () => {
      if (publish)
        member.publish(
          publish,
          hosts.flatMap((host) => swarm.wordOf(host) ?? []),
        )
    })
    return () => member.end()
  },
} as const satisfies Record<string, Fault>

/** Half of the agents also restart, because they then know nothing but what their ports tell them. */
function somePorts(fault: PortFault): Fault {
  return (swarm, hosts) => {
    const { random } = swarm.world
    const restarted = hosts.filter((host) => host.isRunning && random.chance(0.5))
    for (const host of restarted) swarm.crash(host)
    start(swarm, restarted)
    return spoilPorts(hosts, () => random.sample(portNames, 1 + random.below(5)), fault)
  }
}

function spoilPorts(
  hosts: readonly Host[],
  ports: () => readonly PortName[],
  fault: PortFault,
): () => void {
  for (const { portFaults } of hosts) for (const port of ports()) portFaults.set(port, fault)
  return () => {
    for (const { portFaults } of hosts) portFaults.clear()
  }
}

function spoil(hosts: readonly Host[], state: 'hung' | 'full'): () => void {
  for (const { store } of hosts) store.state = state
  return () => {
    for (const { store } of hosts) store.state = 'well'
  }
}

/** Skips hosts that were set up again, because their old nodes need no certificate. */
function certifyAnew(swarm: Swarm, hosts: readonly Host[]): void {
  for (const host of hosts) if (swarm.hosts.includes(host)) swarm.certify(host)
}

export function start(swarm: Swarm, hosts: readonly Host[]): void {
  swarm.start(
    hosts.filter((host) => swarm.hosts.includes(host) && !host.isRunning),
    0,
  )
}
