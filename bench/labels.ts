/** Measures the socket of the shared labels on one real agent, among played hosts with ten labelled containers each. */

import { once } from 'node:events'
import { get } from 'node:http'
import { dirname, join } from 'node:path'
import { text } from 'node:stream/consumers'
import { setTimeout as pause } from 'node:timers/promises'
import type { LabHost } from '../simulations/lab/host.ts'
import { memoryMb } from '../simulations/lab/processes.ts'
import { median } from '../simulations/statistics.ts'
import { allLinesOfList, emptyPagedList } from '../src/core/lists/pages.ts'
import { PublishedContainerList } from '../src/core/lists/published-container-list.ts'
import { truncatedSha256 } from '../src/wire/lists.ts'
import { type Benchmark, figure } from './benchmark.ts'
import { type Cluster, noObserver, wipe, withCluster } from './cluster.ts'
import { CrowdNodes, sharedLineOf } from './crowd-nodes.ts'
import { enlist, startPlayers, wellOff } from './crowd-players.ts'

interface Plan {
  readonly program: string
  readonly size: number
  readonly sharingHosts: number
  readonly starts: number
  /** V8 returns unused memory after about 20 s of rest. */
  readonly restMs: number
}

export const labels: Benchmark = async ({ quick, print, program }) => {
  const plan = quick
    ? { program, size: 16, sharingHosts: 10, starts: 1, restMs: 0 }
    : { program, size: 128, sharingHosts: 100, starts: 3, restMs: 25_000 }
  print(
    `one agent among ${plan.size} hosts, of which none, one or ${plan.sharingHosts} share labels`,
  )
  const taken = await withCluster(2, (cluster) => measure(cluster, plan))
  if (!taken) return { figures: [], notes: [noObserver] }
  const [off = [], few = [], full = []] = [0, 1, plan.sharingHosts].map((count) =>
    taken.filter(({ sharingHosts }) => sharingHosts === count),
  )
  const first = full.flatMap(({ lists }) => lists.slice(0, 1))
  const later = full.flatMap(({ lists }) => lists.slice(1))
  const reloads = full.flatMap((run) => run.reloads)
  const memoryOf = (runs: readonly Run[]) => runs.map(({ rss }) => rss)
  const memoryBeside = (what: string, runs: readonly Run[]) =>
    figure(`RSS of the agent, beside one ${what}`, 'MB', memoryOf(full), {
      against: { what: 'there', samples: memoryOf(runs) },
      goal: { medianMax: Math.floor(median(memoryOf(runs))) + 10 },
    })
  const change = measureChange(new CrowdNodes(plan))
  return {
    figures: [
      figure('the first list after a start', 'ms', first, { goal: { medianMax: 50 } }),
      figure('the same list again', 'ms', later, { goal: { p99Max: 50 } }),
      figure('a list and all inspections, as Traefik makes them', 'ms', reloads),
      memoryBeside('that lists ten containers', few),
      memoryBeside('without the feature', off),
      figure('lines in the record for one new container', 'count', [change.lines], {
        goal: { medianMax: 1 },
      }),
    ],
    notes: [`the new container's line has ${change.bytes} bytes`],
  }
}

interface Run extends Readonly<Record<'lists' | 'reloads', readonly number[]>> {
  readonly sharingHosts: number
  readonly rss: number
}

async function measure({ hosts }: Cluster, plan: Plan): Promise<Run[]> {
  const [host] = hosts as [LabHost]
  const runs: Run[] = []
  for (let start = 0; start < plan.starts; start += 1)
    for (const sharingHosts of [0, 1, plan.sharingHosts]) {
      const nodes = new CrowdNodes({ size: plan.size, sharingHosts })
      await using _players = await startPlayers(hosts, nodes, 1)
      const flags = sharingHosts > 0 ? ['--share-labels', 'traefik'] : []
      await host.startAgent([...(await enlist(host, nodes)), ...flags], plan.program)
      await wellOff(host)
      const counts = { containers: 10 * sharingHosts, inspections: 10 * plan.sharingHosts }
      const times = sharingHosts > 0 ? await readSocket(host, counts) : { lists: [], reloads: [] }
      await pause(plan.restMs)
      runs.push({ sharingHosts, ...times, rss: memoryMb(host.agentPid ?? 0).rss })
      await wipe({ hosts: [host] })
    }
  return runs
}

/** A short list gets as many inspections as a long one, so that V8 compiles the same code. */
async function readSocket(
  host: LabHost,
  { containers, inspections }: Record<'containers' | 'inspections', number>,
): Promise<Pick<Run, 'lists' | 'reloads'>> {
  const socketPath = join(dirname(host.socket), 'shared/labels/docker.sock')
  const read = async (path: string): Promise<string> =>
    text((await once(get({ socketPath, path }), 'response'))[0])
  const list = () => read('/containers/json')
  const lists = [await timed(list)]
  const listed: { Id: string }[] = JSON.parse(await list())
  if (listed.length !== containers) throw new Error('the list is incomplete')
  const reload = async (): Promise<void> => {
    await list()
    for (let at = 0; at < inspections; at += 1)
      await read(`/containers/${listed[at % containers]?.Id}/json`)
  }
  const reloads: number[] = []
  for (let round = 0; round < 10; round += 1) {
    lists.push(await timed(list))
    reloads.push(await timed(reload))
  }
  return { lists, reloads }
}

async function timed(work: () => Promise<unknown>): Promise<number> {
  const from = performance.now()
  await work()
  return performance.now() - from
}

function measureChange(nodes: CrowdNodes): Record<'lines' | 'bytes', number> {
  const stored = nodes.listsOf(0).get('labels') ?? emptyPagedList
  const options = { hash: truncatedSha256, changed: () => undefined }
  const list = new PublishedContainerList('labels', stored, options)
  list.set([...allLinesOfList(stored), sharedLineOf('172.16.0.100', 'project0-service-10')])
  const { added } = list.takeVersionHeader(0)
  return { lines: added.split('\n').length, bytes: added.length }
}
