/** Measures how long containers wait for names and addresses while the agent is busy with a large cluster. */

import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { CniRuntime } from '../simulations/lab/cni-runtime.ts'
import { dnsperf, startAgentWithDns } from '../simulations/lab/dns.ts'
import type { LabHost } from '../simulations/lab/host.ts'
import { LineBasedProcess } from '../simulations/lab/line-program.ts'
import { monotonicNow } from '../simulations/lab/observer.ts'
import { until } from '../simulations/lab/poll.ts'
import { requirePackages } from '../simulations/lab/programs.ts'
import { type Benchmark, type BenchmarkOptions, type Figure, figure } from './benchmark.ts'
import { type Cluster, noObserver, owned, withCluster } from './cluster.ts'
import { CrowdNodes, nameOf } from './crowd-nodes.ts'
import { enlist, startPlayers, wellOff } from './crowd-players.ts'

const client = new URL('./stalls-client.ts', import.meta.url).pathname
/** The agent goes on after its answer or its last route: it checks the routes' use, and stores the records. */
const aftermathMs = 300
const p99Max = { lookup: 10, ADD: 50 }

type Span = Readonly<Record<'from' | 'ms', number>>

export const stalls: Benchmark = async (options) => {
  const figures = await withCluster(2, (cluster) => measure(cluster, options))
  return { figures: figures ?? [], notes: figures ? [] : [noObserver] }
}

async function measure(
  { hosts, observer }: Cluster,
  { quick, print, program }: BenchmarkOptions,
): Promise<Figure[]> {
  requirePackages(['dnsperf'])
  const [host] = hosts
  if (!host) throw new Error('the cluster has two hosts')
  const [size, outages] = quick ? [64, 1] : [4_096, 5]
  const nodes = new CrowdNodes({ size, names: 25, outages })
  print(`one agent among ${size} nodes, with 200 lookups and 25 ADDs a second`)
  await using players = await startPlayers(hosts, nodes, 1)
  const settings = ['--dns-resolver', 'none']
  await startAgentWithDns(host, [...(await enlist(host, nodes)), ...settings], program)
  await host.waitForNote('claim-confirmed', { timeoutMs: 120_000 })
  await wellOff(host)
  await using requests = await startClients(host, nodes)
  await pause(quick ? 0 : 10_000)

  const phases = new Map<string, Span[]>()
  const during = async (what: string, work: () => Promise<unknown>): Promise<void> => {
    const from = monotonicNow()
    await work()
    phases.set(what, [...(phases.get(what) ?? []), { from, ms: monotonicNow() - from }])
  }
  const turned = async (): Promise<void> => {
    const routes = new Set<string>()
    const stop = observer.listen((change) => {
      if (change.protocol === owned && change.type === 'added') routes.add(change.destination)
    })
    players.send('outage')
    await until('the routes have changed', () => routes.size >= nodes.lost.length).finally(stop)
    await pause(aftermathMs)
  }
  await during('rest', () => pause(1_000 * outages))
  for (let round = 0; round < 3 * outages; round += 1) {
    await during('a resync', () => host.callApi('Resync').then(() => pause(aftermathMs)))
    await pause(aftermathMs)
  }
  await host.withApi(async (api) => {
    for (let round = 0; round < 30 * outages; round += 1) {
      await during('a status', () => api.call('Status', { wait: false, timeoutMs: 0 }, 10_000))
      await pause(50)
    }
  })
  for (let round = 0; round < outages; round += 1) {
    await during('the loss of a tenth', turned)
    await pause(quick ? 0 : 2_000)
    await during('their return', turned)
    await pause(quick ? 0 : 2_000)
  }
  await wellOff(host)
  const times = [...phases].flatMap(([what, spans]) => [
    figure(
      what,
      'ms',
      spans.map(({ ms }) => ms),
    ),
    ...(['lookup', 'ADD'] as const).map((kind) => {
      const taken = requests[kind].filter((one) => spans.some((span) => overlap(one, span)))
      const goal = { p99Max: p99Max[kind] }
      return figure(
        `  ${kind} during ${what}`,
        'ms',
        taken.map(({ ms }) => ms),
        { goal },
      )
    }),
  ])
  const none = { goal: { medianMax: 0 } }
  return [...times, figure('ADDs without an answer', 'count', [requests.unanswered], none)]
}

const overlap = (a: Span, b: Span): boolean => a.from <= b.from + b.ms && b.from <= a.from + a.ms

async function startClients(host: LabHost, nodes: CrowdNodes) {
  const { gateway = '' } = (await host.callApi('Status')).claims[0] ?? {}
  const container = await host.addContainer(gateway.replace(/1$/, '9/24'), gateway)
  const runtime = new CniRuntime(host)
  await runtime.install()
  const names = [...nodes.played.keys()]
    .filter((index) => !nodes.lost.includes(index))
    .map((index) => `${nameOf(index, 0)}.starling.internal`)
  // The agent is in sync before it has written all the resolver's files.
  const file = join(host.directory, 'queries')
  await writeFile(file, names.map((name) => `${name} A\n`).join(''))
  await until('the resolver knows all names', async () => {
    const { sent, answered } = await dnsperf(container, gateway, { file, seconds: 1, open: 20 })
    return sent >= names.length && answered === sent
  })
  const taken = { lookup: [] as Span[], ADD: [] as Span[], unanswered: 0 }
  const start = (namespace: string, into: Span[], words: readonly string[]) =>
    LineBasedProcess.startInNamespace(
      namespace,
      [process.execPath, client, ...words],
      ([from, ms]) => {
        if (from === 'unanswered') taken.unanswered += 1
        else into.push({ from: Number(from), ms: Number(ms) })
      },
    )
  const clients = [
    await start(container.namespace, taken.lookup, ['lookup', gateway, ...names]),
    await start(host.namespace, taken.ADD, [
      ...['add', join(runtime.binDir, 'starling-ipam')],
      JSON.stringify(runtime.bridgeConf({ ipam: { type: 'starling-ipam' } })),
      `/run/netns/${container.namespace}`,
    ]),
  ]
  return Object.assign(taken, {
    async [Symbol.asyncDispose]() {
      await Promise.all(clients.map((each) => each.stop()))
      if (clients.some(({ child }) => child.exitCode !== 0)) throw new Error('a request failed')
    },
  })
}
