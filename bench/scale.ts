/** Measures a cluster of 128 real agents that grows, loses a tenth of its hosts, and restarts all at once. */

import type { LabHost } from '../simulations/lab/host.ts'
import { monotonicNow, type RouteObserver } from '../simulations/lab/observer.ts'
import { until } from '../simulations/lab/poll.ts'
import { cpuTimeMs, memoryMb } from '../simulations/lab/processes.ts'
import { type Benchmark, figure } from './benchmark.ts'
import { type Cluster, firewallOfUp, noObserver, owned, subnetOf, withCluster } from './cluster.ts'

/** How many hosts start at a time while the cluster grows. */
const step = 8
const patienceMs = 600_000
const none = { goal: { medianMax: 0 } }
const counted = [
  'peer-connected',
  'peer-disconnected',
  'claim-tentative',
  'claim-lost',
  'path-silent',
  'node-down',
] as const

export const scale: Benchmark = async ({
  quick,
  print,
  program,
  hosts: count = quick ? 4 : 128,
}) => {
  const figures = await withCluster(count, async (cluster) => {
    const { hosts } = cluster
    const kernels = new Kernels(cluster.observer, count)
    const start = (host: LabHost) =>
      host.startAgent(['--seed', hosts[0]?.address ?? '', ...firewallOfUp], program)
    const growthMs = await timed(async () => {
      for (let size = 0; size < count; size += step) {
        const grown = hosts.slice(0, size + step)
        for (const host of grown.slice(size)) await start(host)
        await kernels.complete(grown.length)
        print(`${grown.length} hosts`)
      }
    })
    const pids = hosts.map(({ agentPid = 0 }) => agentPid)
    const grown = [
      figure(`growth to ${count} hosts, ${step} at a time`, 'ms', [growthMs]),
      figure('  CPU of an early agent', 'ms', pids.slice(0, step).map(cpuTimeMs)),
      figure(
        '  RSS of an agent',
        'MB',
        pids.map((pid) => memoryMb(pid).rss),
      ),
      ...counted.map((code) => figure(`  ${code}`, 'count', [logged(hosts, code)])),
      figure('  routes lost', 'count', [kernels.take()], none),
    ]
    await converged(hosts)

    print('a tenth dies')
    const victims = hosts.filter((_, index) => index % 10 === 3)
    const subnets = new Set(await Promise.all(victims.map(subnetOf)))
    const deathMs = await timed(() => killed(cluster, kernels, victims, subnets))
    kernels.take((subnet) => subnets.has(subnet))
    const lostByDeath = kernels.take()

    print('all restart')
    await Promise.all(hosts.map((host) => host.stopAgent()))
    await Promise.all(victims.map((host) => host.reconnect()))
    const restartMs = await timed(async () => {
      for (const host of hosts) await start(host)
      await converged(hosts)
    })
    return [
      ...grown,
      figure('death of a tenth to unreachable in all kernels', 'ms', [deathMs]),
      figure('  routes to living hosts lost', 'count', [lostByDeath], none),
      figure('restart of all, until all have converged', 'ms', [restartMs]),
      figure('  routes to living hosts lost', 'count', [kernels.take()], none),
    ]
  })
  return figures ? { figures, notes: [] } : { figures: [], notes: [noObserver] }
}

/** Follows the routes that lead to subnets in all kernels. `unreachable` counts as none. */
class Kernels {
  /** The metrics of each host's routes to each subnet: two while it changes the path. */
  readonly #tables: readonly Map<string, Set<number>>[]
  /** For each subnet, the hosts that lost their last route to it. */
  readonly removed = new Map<string, number[]>()

  constructor(observer: RouteObserver, count: number) {
    this.#tables = Array.from({ length: count }, () => new Map())
    observer.listen(({ namespaceIndex, type, destination, metric, protocol, isUnicast }) => {
      const table = this.#tables[namespaceIndex]
      if (!table || protocol !== owned || destination.endsWith('/32')) return
      const metrics = table.get(destination) ?? new Set()
      if (type === 'added' && isUnicast) return void table.set(destination, metrics.add(metric))
      if (type === 'removed' && !isUnicast) return
      if (!metrics.delete(metric) || metrics.size > 0) return
      table.delete(destination)
      this.removed.set(destination, [...(this.removed.get(destination) ?? []), namespaceIndex])
    })
  }

  /** Resolves when each of the first `count` hosts has a route to all others. */
  async complete(count: number): Promise<void> {
    const tables = this.#tables.slice(0, count)
    const isComplete = () => tables.every(({ size }) => size === count - 1)
    await until(() => `routes: ${tables.map(({ size }) => size)}`, isComplete, patienceMs)
  }

  /** Counts the removals that fit, and forgets them. */
  take(fits: (subnet: string) => boolean = () => true): number {
    let count = 0
    for (const [subnet, places] of this.removed) {
      if (!fits(subnet)) continue
      count += places.length
      this.removed.delete(subnet)
    }
    return count
  }
}

async function killed(
  { hosts }: Cluster,
  kernels: Kernels,
  victims: readonly LabHost[],
  subnets: ReadonlySet<string>,
): Promise<void> {
  const kill = async (host: LabHost) => {
    await host.disconnect()
    await host.stopAgent('SIGKILL')
  }
  await Promise.all(victims.map(kill))
  const isTurned = (subnet: string) =>
    new Set(kernels.removed.get(subnet)).size >= hosts.length - victims.length
  await until('the dead are unreachable', () => [...subnets].every(isTurned), patienceMs)
}

/** Asks one agent at a time, because questions to all would slow them down. */
async function converged(hosts: readonly LabHost[]): Promise<void> {
  for (const host of hosts) {
    const isWell = async () => {
      // An agent that has just started does not answer yet.
      const status = await host.callApi('Status').catch(() => undefined)
      return (
        status?.convergence.converged &&
        status.routes.installed === hosts.length - 1 &&
        status.problems.every(({ code }) => code !== 'node-down')
      )
    }
    await until(() => `${host.name} converges\n${host.logTail()}`, isWell, patienceMs, {
      pauseMs: 500,
    })
  }
}

const logged = (hosts: readonly LabHost[], code: string): number =>
  hosts.flatMap(({ logLines }) => logLines).filter((line) => line.code === code).length

async function timed(work: () => Promise<void>): Promise<number> {
  const startedAt = monotonicNow()
  await work()
  return monotonicNow() - startedAt
}
