/** Measures how long a cluster takes after typical failures until all of its kernels have the right routes. */

import { isDeepStrictEqual } from 'node:util'
import type { Container } from '../simulations/lab/container.ts'
import type { LabHost } from '../simulations/lab/host.ts'
import { ip } from '../simulations/lab/iproute.ts'
import { monotonicNow } from '../simulations/lab/observer.ts'
import { until } from '../simulations/lab/poll.ts'
import { type Benchmark, type Figure, figure } from './benchmark.ts'
import { noObserver, startAgents, subnetOf, withCluster } from './cluster.ts'

interface Failure {
  readonly what: string
  /** The hosts that the others cannot reach during the failure. */
  readonly lost: readonly LabHost[]
  /** The hosts that are at another address during the failure. */
  readonly moved?: ReadonlyMap<LabHost, string>
  readonly begin: () => Promise<unknown>
  readonly end: () => Promise<unknown>
}

type Subnets = ReadonlyMap<LabHost, string>

/** Two hosts exchange echoes and never fail, and they must both be in the same half. */
const hostsMin = 4
/** An address on the lab's LAN that no host has, even in the largest cluster. */
const otherAddress = '10.0.250.1'
const echoIntervalMs = 20
const patienceMs = 120_000

export const failures: Benchmark = async ({ quick, print, program, hosts = quick ? 4 : 16 }) => {
  const figures = await withCluster(Math.max(hostsMin, hosts), async (cluster) => {
    await startAgents(cluster, program)
    const subnets = new Map<LabHost, string>()
    for (const host of cluster.hosts) subnets.set(host, await subnetOf(host))
    const [near, far] = await Promise.all(cluster.hosts.slice(0, 2).map(addContainer))
    const victim = cluster.hosts.at(-1)
    if (!near || !far || !victim) throw new Error('the cluster has too few hosts')

    const stopPinging = await near.startPinging(far, echoIntervalMs)
    const times: Figure[] = []
    for (const failure of failuresOf(cluster.hosts, victim)) {
      print(failure.what)
      await failure.begin()
      times.push(figure(failure.what, 'ms', [await timeUntilRoutesAreRight(subnets, failure)]))
      await failure.end()
      times.push(figure('  return', 'ms', [await timeUntilRoutesAreRight(subnets, { lost: [] })]))
    }
    const { sent, received } = await stopPinging()
    const goal = { medianMax: 0 }
    return [
      ...times,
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
      begin: async () => {
        await ip(`-n ${victim.switch} link add br1 up type bridge`)
        await Promise.all(half.map((host) => host.reconnect('br1')))
      },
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

/** Polls the kernels of all hosts that are not lost. Their routes to the lost hosts must be `unreachable`. */
async function timeUntilRoutesAreRight(
  subnets: Subnets,
  { lost, moved }: Pick<Failure, 'lost' | 'moved'>,
): Promise<number> {
  const nextHopOf = (host: LabHost): string =>
    lost.includes(host) ? 'unreachable' : (moved?.get(host) ?? host.address)
  const isRight = async (host: LabHost): Promise<boolean> => {
    const others = [...subnets].filter(([other]) => other !== host)
    const routes = await host.routes()
    return isDeepStrictEqual(
      new Map(routes.map(({ dst, gateway, type }) => [dst, gateway ?? type])),
      new Map(others.map(([other, subnet]) => [subnet, nextHopOf(other)])),
    )
  }
  const hosts = [...subnets.keys()].filter((host) => !lost.includes(host))
  const fromMs = monotonicNow()
  const areAllRight = async () => (await Promise.all(hosts.map(isRight))).every(Boolean)
  await until('all kernels have the right routes', areAllRight, patienceMs)
  return monotonicNow() - fromMs
}

async function addContainer(host: LabHost): Promise<Container> {
  const gateway = (await host.callApi('Leases')).subnets[0]?.gateway ?? ''
  return host.addContainer(gateway.replace(/1$/, '9/22'), gateway)
}
