/** Measures one real agent with its real kernel among thousands of nodes that a few processes play. */

import { setTimeout as pause } from 'node:timers/promises'
import { labEnvironment } from '../simulations/lab/agent-host.ts'
import type { LabHost } from '../simulations/lab/host.ts'
import { monotonicNow } from '../simulations/lab/observer.ts'
import { until } from '../simulations/lab/poll.ts'
import { memoryMb, preciseCpuTimeMs, withDescendants } from '../simulations/lab/processes.ts'
import { run } from '../simulations/lab/programs.ts'
import { type Benchmark, type Figure, figure } from './benchmark.ts'
import { type Cluster, completion, noObserver, owned, wipe, withCluster } from './cluster.ts'
import { CrowdNodes } from './crowd-nodes.ts'
import { enlist, type Players, startPlayers, wellOff } from './crowd-players.ts'

const players = 3
const changeMs = 100
/** Four times the nodes may cost five times as much. */
const ratioMin = 1 / 5

const rows = {
  table: ['start to a complete table', 'ms'],
  memory: ['RSS of agent and reader, the most after start and changes', 'MB'],
  cpu: ['CPU with ten changed records a second', '%'],
  status: ['starling status', 'ms'],
} as const
type Row = keyof typeof rows
type Taken = Readonly<Record<Row, readonly number[]>>

interface Size {
  readonly nodes: number
  readonly goals: Partial<Record<Row, number>>
}

interface Plan {
  readonly program: string
  readonly starts: number
  readonly restMs: number
  readonly changes: number
}

const sizes: readonly Size[] = [
  { nodes: 1_024, goals: { table: 3_000, memory: 150, cpu: 5 } },
  { nodes: 4_096, goals: { table: 10_000, memory: 300, cpu: 5 } },
]

export const crowd: Benchmark = async ({ quick, print, program }) => {
  const plan = quick
    ? { program, starts: 1, restMs: 0, changes: 10 }
    : { program, starts: 3, restMs: 10_000, changes: 300 }
  const figures: Figure[] = []
  let smaller: { readonly nodes: number; readonly taken: Taken } | undefined
  for (const { nodes, goals } of quick ? [{ nodes: 64, goals: {} } as Size] : sizes) {
    print(`one agent among ${nodes} nodes`)
    const taken = await withCluster(2, (cluster) =>
      measure(cluster, new CrowdNodes({ size: nodes }), plan),
    )
    if (!taken) return { figures: [], notes: [noObserver] }
    for (const row of Object.keys(rows) as Row[]) {
      const [what, unit] = rows[row]
      const medianMax = goals[row]
      const goal = { ...(medianMax && { medianMax }), ...(smaller && { ratioMin }) }
      const more = {
        ...(smaller && {
          against: { what: `${smaller.nodes} nodes`, samples: smaller.taken[row] },
        }),
        ...(Object.keys(goal).length > 0 && { goal }),
      }
      figures.push(figure(`${nodes} nodes: ${what}`, unit, taken[row], more))
    }
    smaller = { nodes, taken }
  }
  return { figures, notes: [] }
}

async function measure(cluster: Cluster, nodes: CrowdNodes, plan: Plan): Promise<Taken> {
  const [host] = cluster.hosts
  if (!host) throw new Error('the cluster has two hosts')
  const table: number[] = []
  for (;;) {
    await using playing = await startPlayers(cluster.hosts, nodes, players)
    try {
      table.push(await joined(cluster, host, nodes, plan.program))
      if (table.length === plan.starts) return { table, ...(await running(host, playing, plan)) }
    } finally {
      await wipe({ hosts: [host] })
    }
  }
}

async function joined(
  { observer }: Cluster,
  host: LabHost,
  nodes: CrowdNodes,
  program: string,
): Promise<number> {
  const options = await enlist(host, nodes)
  const complete = completion(observer, { places: 1, routes: nodes.played.length, protocol: owned })
  const startedAt = monotonicNow()
  await host.startAgent(options, program)
  return (await complete) - startedAt
}

async function running(
  host: LabHost,
  playing: Players,
  { program, restMs, changes }: Plan,
): Promise<Omit<Taken, 'table'>> {
  const { agentPid = 0 } = host
  await wellOff(host)
  const pids = withDescendants(agentPid)
  const total = (read: (pid: number) => number) => pids.reduce((sum, pid) => sum + read(pid), 0)
  const rss = () => total((pid) => memoryMb(pid).rss)
  const afterStart = rss()
  await pause(restMs)
  const before = total(preciseCpuTimeMs)
  const startedAt = monotonicNow()
  playing.send(`${startedAt + changeMs} ${changes} ${changeMs}`)
  await pause((changes + 1) * changeMs)
  const cpu = (100 * (total(preciseCpuTimeMs) - before)) / (monotonicNow() - startedAt)
  const memory = Math.max(afterStart, rss())
  const last = `192.168.${(changes + 1) >> 8}.${(changes + 1) & 255}`
  await until('the last change is routed', async () =>
    (await host.routes()).some(({ dst }) => dst === last),
  )
  await wellOff(host)
  const status: number[] = []
  while (status.length < 5) {
    const askedAt = monotonicNow()
    await run([program, 'status', '--socket', host.socket], {
      env: labEnvironment,
    })
    status.push(monotonicNow() - askedAt)
  }
  return { memory: [memory], cpu: [cpu], status }
}
