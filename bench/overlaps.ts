/** Measures how long lookups and `status` wait while many nodes arrive at once, whose announced prefixes overlap. */

import { setTimeout as pause } from 'node:timers/promises'
import { startAgentWithDns } from '../simulations/lab/dns.ts'
import { LineBasedProcess } from '../simulations/lab/line-program.ts'
import { monotonicNow } from '../simulations/lab/observer.ts'
import { until } from '../simulations/lab/poll.ts'
import { cpuTimeMs, memoryMb } from '../simulations/lab/processes.ts'
import { type Benchmark, type BenchmarkOptions, type Figure, figure } from './benchmark.ts'
import { type Cluster, noObserver, withCluster } from './cluster.ts'
import { announcedNetwork, CrowdNodes, type Latecomers, nameOf } from './crowd-nodes.ts'
import { enlist, startPlayers, wellOff } from './crowd-players.ts'

const client = new URL('./stalls-client.ts', import.meta.url).pathname
const goal = { medianMax: 1_000 }
const patienceMs = 180_000

export const overlaps: Benchmark = async (options) => {
  const { quick } = options
  const figures: Figure[] = []
  for (const count of quick ? [20] : [300, 3_000]) {
    for (const prefixes of ['equal', 'nested'] as const) {
      const more = await withCluster(2, (cluster) => measure(cluster, { count, prefixes }, options))
      if (!more) return { figures: [], notes: [noObserver] }
      figures.push(...more)
    }
  }
  return { figures, notes: [] }
}

async function measure(
  { hosts }: Cluster,
  latecomers: Latecomers,
  { quick, print, program }: BenchmarkOptions,
): Promise<Figure[]> {
  const [host] = hosts
  if (!host) throw new Error('the cluster has two hosts')
  const what = `${latecomers.count} nodes with ${latecomers.prefixes} prefixes`
  const size = 2 ** Math.ceil(Math.log2(latecomers.count + 40))
  const nodes = new CrowdNodes({ size, names: 1, latecomers })
  print(what)
  await using players = await startPlayers(hosts, nodes, 1)
  const settings = [...['--dns-resolver', 'none'], ...['--accept-prefixes', announcedNetwork.text]]
  await startAgentWithDns(host, [...(await enlist(host, nodes)), ...settings], program)
  await host.waitForNote('claim-confirmed', { timeoutMs: patienceMs })
  await wellOff(host)
  const { gateway = '' } = (await host.callApi('Status')).claims[0] ?? {}
  const container = await host.addContainer(gateway.replace(/1$/, '9/24'), gateway)
  const longestMs = { lookup: 0, status: 0 }
  const lookups = await LineBasedProcess.startInNamespace(
    container.namespace,
    [process.execPath, client, 'lookup', gateway, `${nameOf(0, 0)}.starling.internal`],
    ([, ms]) => {
      longestMs.lookup = Math.max(longestMs.lookup, Number(ms))
    },
  )
  const isDone = async (): Promise<boolean> => {
    const askedAt = monotonicNow()
    const status = await host.callApi('Status', { wait: false, timeoutMs: 0 }, patienceMs)
    longestMs.status = Math.max(longestMs.status, monotonicNow() - askedAt)
    return status.nodes === size && status.convergence.kernelEqual
  }
  const before = { at: monotonicNow(), cpuMs: cpuTimeMs(host.agentPid ?? 0) }
  const rssBeforeMb = memoryMb(host.agentPid ?? 0).rss
  players.send('arrival')
  await until('the agent has all routes', isDone, patienceMs, { pauseMs: 500 })
  const tookMs = monotonicNow() - before.at
  const cpuMs = cpuTimeMs(host.agentPid ?? 0) - before.cpuMs
  // The agent goes on to store the records and to update its tables.
  for (let second = 0; second < (quick ? 0 : 15); second += 1) await pause(1_000).then(isDone)
  await lookups.stop()
  if (lookups.child.exitCode !== 0) throw new Error('a lookup failed')
  return [
    figure(`${what}: until all routes are right`, 'ms', [tookMs]),
    figure('  CPU of the agent', 'ms', [cpuMs]),
    figure('  more RSS, 15 s later', 'MB', [memoryMb(host.agentPid ?? 0).rss - rssBeforeMb]),
    figure('  slowest lookup', 'ms', [longestMs.lookup], { goal }),
    figure('  slowest status', 'ms', [longestMs.status], { goal }),
  ]
}
