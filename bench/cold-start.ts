/** Measures how long a cluster takes to start and complete its kernels. */

import type { LabHost } from '../simulations/lab/host.ts'
import { cpuTimeMs as cpuSoFar, withDescendants } from '../simulations/lab/processes.ts'
import { median } from '../simulations/statistics.ts'
import { type Benchmark, type Figure, figure } from './benchmark.ts'
import { noObserver, startAgents, wipe, withCluster } from './cluster.ts'
import { since, steps } from './milestones.ts'

interface Round {
  readonly completeMs: number
  /** CPU time of all agents and their monitors. */
  readonly cpuMs: number
  /** In ms since the start, for each step one value per agent. */
  readonly steps: readonly (readonly number[])[]
}

export const coldStart: Benchmark = async ({ quick, print, program, hosts = quick ? 2 : 16 }) => {
  const rounds = await withCluster(hosts, async (cluster) => {
    const taken: Round[] = []
    while (taken.length < (quick ? 1 : 3)) {
      const wallMs = Date.now()
      const { startedAt, completeAt } = await startAgents(cluster, program)
      const completeMs = completeAt - startedAt
      print(`${hosts} agents: ${Math.round(completeMs)} ms`)
      const cpuMs = cluster.hosts.reduce((sum, host) => sum + cpuOf(host), 0)
      const seen = steps.map(([code]) => cluster.hosts.map((host) => since(wallMs, host, code)))
      taken.push({ completeMs, cpuMs, steps: seen })
      await wipe(cluster)
    }
    return taken
  })
  if (!rounds) return { figures: [], notes: [noObserver] }
  return { figures: figuresOf(`${hosts} agents`, rounds), notes: [] }
}

function figuresOf(what: string, rounds: readonly Round[]): Figure[] {
  const goal = { medianMax: 4_400 }
  const complete = rounds.map(({ completeMs }) => completeMs)
  return [
    figure(`${what}: all kernels complete`, 'ms', complete, { goal }),
    figure(
      '  CPU of all of them, until 1.5 s later',
      'ms',
      rounds.map((round) => round.cpuMs),
    ),
    ...steps.flatMap(([, step], index) => {
      const agents = rounds.map((round) => (round.steps[index] ?? []).filter(Number.isFinite))
      return [
        figure(`  ${step}, the middle agent`, 'ms', agents.map(median)),
        figure(
          `  ${step}, the last agent`,
          'ms',
          agents.map((all) => Math.max(...all)),
        ),
      ]
    }),
  ]
}

function cpuOf({ agentPid }: LabHost): number {
  if (agentPid === undefined) return Number.NaN
  return withDescendants(agentPid).reduce((sum, pid) => sum + cpuSoFar(pid), 0)
}
