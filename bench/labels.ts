/** Measures the socket of the shared labels on one real agent, among played hosts with ten labelled containers each. */

import { once } from 'node:events'
import { get } from 'node:http'
import { dirname, join } from 'node:path'
import { text } from 'node:stream/consumers'
import { setTimeout as pause } from 'node:timers/promises'
import type { LabHost } from '../simulations/lab/host.ts'
import { memoryMb } from '../simulations/lab/processes.ts'
import { median } from '../simulations/statistics.ts'
import { defineListWithoutText } from '../src/core/lists/list-definition.ts'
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
  readonly restMs: number
}

export const labels: Benchmark = async ({ quick, print, program }) => {
  const plan = quick
    ? { program, size: 16, sharingHosts: 10, starts: 1, restMs: 0 }
    : { program, size: 128, sharingHosts: 100, starts: 5, restMs: 10_000 }
  print(`one agent among ${plan.size} hosts, of which none or ${plan.sharingHosts} share labels`)
  const taken = await withCluster(2, (cluster) => measure(cluster, plan))
  if (!taken) return { figures: [], notes: [noObserver] }
  const { first, later, reloads, memory, plainMemory } = taken
  const change = measureChange(new CrowdNodes(plan))
  return {
    figures: [
      figure('the first list after a start', 'ms', first, { goal: { medianMax: 50 } }),
      figure('a later list', 'ms', later, { goal: { p99Max: 50 } }),
      figure('a list and all inspections, as Traefik makes them', 'ms', reloads),
      figure('RSS of the agent', 'MB', memory, {
        against: { what: 'without labels', samples: plainMemory },
        goal: { medianMax: Math.floor(median(plainMemory)) + 10 },
      }),
      figure('lines in the record for one new container', 'count', [change.lines], {
        goal: { medianMax: 1 },
      }),
    ],
    notes: [`the new container's line has ${change.bytes} bytes`],
  }
}

async function measure({ hosts }: Cluster, plan: Plan) {
  const [host] = hosts as [LabHost]
  const taken: Record<'first' | 'later' | 'reloads' | 'memory' | 'plainMemory', number[]> = {
    first: [],
    later: [],
    reloads: [],
    memory: [],
    plainMemory: [],
  }
  for (let start = 0; start < plan.starts; start += 1)
    for (const sharingHosts of [0, plan.sharingHosts]) {
      const nodes = new CrowdNodes({ size: plan.size, sharingHosts })
      await using _players = await startPlayers(hosts, nodes, 1)
      const flags = sharingHosts > 0 ? ['--share-labels', 'traefik'] : []
      await host.startAgent([...(await enlist(host, nodes)), ...flags], plan.program)
      await wellOff(host)
      if (sharingHosts > 0) {
        const socketPath = join(dirname(host.socket), 'shared/labels/docker.sock')
        const read = async (path: string): Promise<string> =>
          text((await once(get({ socketPath, path }), 'response'))[0])
        const list = () => read('/containers/json')
        taken.first.push(await timed(list))
        const listed: { Id: string }[] = JSON.parse(await list())
        if (listed.length !== 10 * sharingHosts) throw new Error('the list is incomplete')
        for (let round = 0; round < 10; round += 1) {
          taken.later.push(await timed(list))
          taken.reloads.push(
            await timed(async () => {
              await list()
              for (const { Id } of listed) await read(`/containers/${Id}/json`)
            }),
          )
        }
      }
      await pause(plan.restMs)
      taken[sharingHosts > 0 ? 'memory' : 'plainMemory'].push(memoryMb(host.agentPid ?? 0).rss)
      await wipe({ hosts: [host] })
    }
  return taken
}

async function timed(work: () => Promise<unknown>): Promise<number> {
  const from = performance.now()
  await work()
  return performance.now() - from
}

function measureChange(nodes: CrowdNodes): Record<'lines' | 'bytes', number> {
  const stored = nodes.listsOf(0).get('labels') ?? emptyPagedList
  const options = { hash: truncatedSha256, changed: () => undefined }
  const list = new PublishedContainerList(defineListWithoutText('labels'), stored, options)
  list.set([...allLinesOfList(stored), sharedLineOf('172.16.0.100', 'project0-service-10')])
  const { added } = list.takeVersionHeader(0)
  return { lines: added.split('\n').length, bytes: added.length }
}
