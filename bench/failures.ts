/** Measures how long a cluster takes after typical failures until all of its kernels have the right routes. */

import { setTimeout as pause } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import type { Container } from '../simulations/lab/container.ts'
import type { LabHost } from '../simulations/lab/host.ts'
import { ip } from '../simulations/lab/iproute.ts'
import { monotonicNow } from '../simulations/lab/observer.ts'
import { until } from '../simulations/lab/poll.ts'
import { type Benchmark, type Figure, figure } from './benchmark.ts'
import { type Cluster, noObserver, owned, startAgents, subnetOf, withCluster } from './cluster.ts'

interface Failure {
  readonly what: string
  /** The hosts that the others cannot reach during the failure. */
  readonly lost: readonly LabHost[]
  /** The hosts that are at another address during the failure. */
  readonly moved?: ReadonlyMap<LabHost, string>
  readonly begin: () => Promise<unknown>
  readonly end: () => Promise<unknown>
}

interface Kernel {
  /** Counts the changes of our routes. */
  readonly revision: number
  readonly unreachable: ReadonlySet<string>
}

interface Watch {
  readonly subnets: ReadonlyMap<LabHost, string>
  readonly kernels: ReadonlyMap<LabHost, Kernel>
  readonly routesLost: number
}

/** Two hosts exchange echoes and never fail, and they must both be in the same half. */
const hostsMin = 4
/** An address on the lab's LAN that no host has, even in the largest cluster. */
const otherAddress = '10.0.250.1'
const echoIntervalMs = 20
const patienceMs = 120_000
/** Routes return before the connections do. A failure in between meets busy cores and unfinished handshakes. */
const passes = [
  { when: 'at once', pauseMs: 0 },
  { when: 'after a pause', pauseMs: 10_000 },
] as const

export const failures: Benchmark = async ({ quick, print, program, hosts = quick ? 4 : 16 }) => {
  const figures = await withCluster(Math.max(hostsMin, hosts), async (cluster) => {
    await startAgents(cluster, program)
    const watch = await watchKernels(cluster, cluster.hosts.slice(0, cluster.hosts.length / 2))
    const [near, far] = await Promise.all(cluster.hosts.slice(0, 2).map(addContainer))
    const victim = cluster.hosts.at(-1)
    if (!near || !far || !victim) throw new Error('the cluster has too few hosts')

    const stopPinging = await near.startPinging(far, echoIntervalMs)
    const times: Figure[] = []
    await ip(`-n ${victim.switch} link add br1 up type bridge`)
    for (const { when, pauseMs } of quick ? passes.slice(0, 1) : passes) {
      for (const failure of failuresOf(cluster.hosts, victim)) {
        const what = `${failure.what}, ${when}`
        await pause(pauseMs)
        print(what)
        await failure.begin()
        const tookMs = await timeUntilRoutesAreRight(watch, failure)
        times.push(figure(what, 'ms', [tookMs], { goal: { medianMax: 5_000 } }))
        await failure.end()
        times.push(figure('  return', 'ms', [await timeUntilRoutesAreRight(watch, { lost: [] })]))
      }
    }
    const { sent, received } = await stopPinging()
    const goal = { medianMax: 0 }
    return [
      ...times,
      figure('routes to living hosts lost', 'count', [watch.routesLost], { goal }),
      figure('echoes lost between other hosts', 'count', [sent - received], { goal }),
    ]
  })
  return figures ? { figures, notes: [] } : { figures: [], notes: [noObserver] }
}

function failuresOf(hosts: readonly LabHost[], victim: LabHost): Failure[] {
  const fifth = hosts.slice(-Math.max(1, Math.floor(hosts.length / 5)))
  const half = hosts.slice(Math.ceil(hosts.length / 2))
  return [
    {
      what: 'link down',
      lost: [victim],
      begin: () => victim.ip('link set eth0 down'),
      end: () => victim.ip('link set eth0 up'),
    },
    {
      what: 'a fifth of the hosts silent',
      lost: fifth,
      begin: () => Promise.all(fifth.map((host) => host.disconnect())),
      end: () => Promise.all(fifth.map((host) => host.reconnect())),
    },
    {
      what: 'half of the hosts cut off',
      lost: half,
      begin: () => Promise.all(half.map((host) => host.reconnect('br1'))),
      end: () => Promise.all(half.map((host) => host.reconnect())),
    },
    {
      what: 'new host address',
      lost: [],
      moved: new Map([[victim, otherAddress]]),
      begin: () => changeAddress(victim, { from: victim.address, to: otherAddress }),
      end: () => changeAddress(victim, { from: otherAddress, to: victim.address }),
    },
  ]
}

async function changeAddress(
  host: LabHost,
  { from, to }: { from: string; to: string },
): Promise<void> {
  await host.ip(`addr add ${to}/16 dev eth0`)
  await host.ip(`addr del ${from}/16 dev eth0`)
  // The kernel may delete the other addresses of a subnet together with its primary address.
  await host.ip(`addr replace ${to}/16 dev eth0`)
}

/**
 * Waits until the hosts that are not lost have `unreachable` routes to the others. A kernel is read only once the
 * observer expects it to be right: reading all of them all the time would take one of the agents' two cores.
 */
async function timeUntilRoutesAreRight(
  { subnets, kernels }: Watch,
  { lost, moved }: Pick<Failure, 'lost' | 'moved'>,
): Promise<number> {
  const nextHopOf = (host: LabHost): string =>
    lost.includes(host) ? 'unreachable' : (moved?.get(host) ?? host.address)
  const lastReads = new Map<LabHost, { revision: number; isRight: boolean }>()
  const isRight = async ([host, { revision, unreachable }]: [LabHost, Kernel]) => {
    if (unreachable.size !== lost.length) return false
    if (lastReads.get(host)?.revision !== revision) {
      const others = [...subnets].filter(([other]) => other !== host)
      const routes = await host.routes()
      const isRight = isDeepStrictEqual(
        new Map(routes.map(({ dst, gateway, type }) => [dst, gateway ?? type])),
        new Map(others.map(([other, subnet]) => [subnet, nextHopOf(other)])),
      )
      lastReads.set(host, { revision, isRight })
    }
    return lastReads.get(host)?.isRight
  }
  const living = [...kernels].filter(([host]) => !lost.includes(host))
  const fromMs = monotonicNow()
  const areAllRight = async () => (await Promise.all(living.map(isRight))).every(Boolean)
  await until('all kernels have the right routes', areAllRight, patienceMs, { pauseMs: 50 })
  return monotonicNow() - fromMs
}

/** `spared` are the hosts that never fail, and so must keep their routes to each other. */
async function watchKernels(
  { hosts, observer }: Cluster,
  spared: readonly LabHost[],
): Promise<Watch> {
  const subnets = new Map<LabHost, string>()
  for (const host of hosts) subnets.set(host, await subnetOf(host))
  const kernels = new Map(
    hosts.map((host) => [host, { revision: 0, unreachable: new Set<string>() }]),
  )
  const watch = { subnets, kernels, routesLost: 0 }
  observer.listen(({ namespaceIndex, type, destination, protocol, isUnicast }) => {
    const host = hosts[namespaceIndex]
    const kernel = host && kernels.get(host)
    if (!kernel || protocol !== owned) return
    kernel.revision += 1
    if (type === 'removed') return
    if (isUnicast) return void kernel.unreachable.delete(destination)
    kernel.unreachable.add(destination)
    if (spared.includes(host) && spared.some((other) => subnets.get(other) === destination))
      watch.routesLost += 1
  })
  return watch
}

async function addContainer(host: LabHost): Promise<Container> {
  const gateway = (await host.callApi('Leases')).subnets[0]?.gateway ?? ''
  return host.addContainer(gateway.replace(/1$/, '9/22'), gateway)
}
