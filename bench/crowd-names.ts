/** Measures one real agent that joins a played cluster in which every subnet is full of named containers. */

import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { dnsperf } from '../simulations/lab/dns.ts'
import type { LabHost } from '../simulations/lab/host.ts'
import { monotonicNow } from '../simulations/lab/observer.ts'
import { until } from '../simulations/lab/poll.ts'
import { memoryMb, withDescendants } from '../simulations/lab/processes.ts'
import { requirePackages } from '../simulations/lab/programs.ts'
import { type Benchmark, figure } from './benchmark.ts'
import { type Cluster, completion, noObserver, owned, wipe, withCluster } from './cluster.ts'
import { CrowdNodes, nameOf } from './crowd-nodes.ts'
import { enlist, startPlayers, wellOff } from './crowd-players.ts'

const players = 2
const pollMs = 250
const askedNames = 100_000

interface Plan {
  readonly program: string
  readonly size: number
  readonly names: number
  readonly starts: number
  readonly seconds: number
}

export const crowdNames: Benchmark = async ({ quick, print, program }) => {
  requirePackages(['dnsperf'])
  const plan = quick
    ? { program, size: 64, names: 1_021, starts: 1, seconds: 1 }
    : { program, size: 1_024, names: 1_021, starts: 5, seconds: 5 }
  print(`one agent joins ${plan.size} hosts without containers, and with ${plan.names} each`)
  const taken = await withCluster(2, (cluster) => measure(cluster, plan))
  if (!taken) return { figures: [], notes: [noObserver] }
  const { plain, table, known, memory, rates } = taken
  return {
    figures: [
      figure('start to a complete table', 'ms', table, {
        against: { what: 'without names', samples: plain },
        goal: { ratioMin: 0.9 },
      }),
      figure('start until all names are known', 'ms', known),
      figure('RSS of agent and reader', 'MB', memory, { goal: { medianMax: 512 } }),
      figure('queries for names on all hosts', '/s', rates),
    ],
    notes: ['each container has two names, as with Compose'],
  }
}

async function measure(cluster: Cluster, plan: Plan) {
  const [host] = cluster.hosts as [LabHost]
  const { size, names } = plan
  const plain: number[] = []
  const table: number[] = []
  const known: number[] = []
  const memory: number[] = []
  const rates: number[] = []
  for (let start = 0; start < plan.starts; start += 1) {
    for (const nodes of [
      new CrowdNodes({ size }),
      new CrowdNodes({ size, names, hasAliases: true }),
    ]) {
      await using _players = await startPlayers(cluster.hosts, nodes, players)
      const options = [...(await enlist(host, nodes)), '--dns', '--dns-resolver', 'none']
      const wanted = { places: 1, routes: nodes.played.length, protocol: owned }
      const complete = completion(cluster.observer, wanted)
      const startedAt = monotonicNow()
      await host.startAgent(options, plan.program)
      const tableMs = (await complete) - startedAt
      if (nodes.shape.names) {
        table.push(tableMs)
        // An agent agrees with its peers only once it has their lists.
        while (!(await host.callApi('Status')).convergence.digestsEqual) await pause(pollMs)
        await untilResolved(host, nodes)
        known.push(monotonicNow() - startedAt)
        const afterStart = rssOf(host)
        await wellOff(host)
        rates.push(await lookupRate(host, nodes, plan))
        memory.push(Math.max(afterStart, rssOf(host)))
      } else plain.push(tableMs)
      await wipe({ hosts: [host] })
    }
  }
  return { plain, table, known, memory, rates }
}

/** The agent is in sync before it has written all the resolver's files. */
async function untilResolved(host: LabHost, { played }: CrowdNodes): Promise<void> {
  const file = join(host.directory, 'first-names')
  await writeFile(file, played.map((_, at) => `${nameOf(at, 0)}.starling.internal A\n`).join(''))
  await until(
    'the resolver knows all hosts',
    async () => {
      const [{ gateway = '' } = {}] = (await host.callApi('Status')).claims
      const { sent, answered } = await dnsperf(host, gateway, { file, seconds: 1, open: 20 })
      return sent >= played.length && answered === sent
    },
    120_000,
  )
}

const rssOf = ({ agentPid = 0 }: LabHost): number =>
  withDescendants(agentPid).reduce((sum, pid) => sum + memoryMb(pid).rss, 0)

async function lookupRate(host: LabHost, { played }: CrowdNodes, plan: Plan): Promise<number> {
  const file = join(host.directory, 'queries')
  const queries = Array.from({ length: askedNames }, (_, at) => {
    const name = nameOf(at % played.length, (at * 7_919) % plan.names)
    return `${name}.starling.internal A\n`
  })
  await writeFile(file, queries.join(''))
  const [{ gateway = '' } = {}] = (await host.callApi('Status')).claims
  const found = await dnsperf(host, gateway, { file, seconds: plan.seconds, open: 100 })
  if (found.answered <= 0.999 * found.sent) throw new Error('the agent does not know all names')
  return found.perSecond
}
