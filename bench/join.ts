/** Measures how long one more host takes from its start until its route is in the last kernel of a running cluster. */

import { setTimeout as pause } from 'node:timers/promises'
import type { LabHost } from '../simulations/lab/host.ts'
import { monotonicNow } from '../simulations/lab/observer.ts'
import { type Benchmark, figure } from './benchmark.ts'
import {
  type Cluster,
  everywhere,
  firewallOfUp,
  noObserver,
  seedOptions,
  startAgents,
  wipe,
  withCluster,
} from './cluster.ts'
import { since, steps } from './milestones.ts'

interface Round {
  readonly routedMs: number
  /** In ms since the start, one for each milestone. */
  readonly steps: readonly number[]
}

export const join: Benchmark = async ({ quick, print, program, hosts = quick ? 2 : 16 }) => {
  const [count, restMs] = quick ? [1, 0] : [7, 2_500]
  print(`${hosts} agents, and one more that joins and leaves ${count} times`)
  const rounds = await withCluster(hosts + 1, async (cluster) => {
    const members = { ...cluster, hosts: cluster.hosts.slice(0, hosts) }
    const newcomer = cluster.hosts[hosts]
    if (!newcomer) throw new Error('the cluster has one more host')
    await startAgents(members, program)
    await pause(2 * restMs)
    const taken: Round[] = []
    while (taken.length < count) {
      taken.push(await joined(members, newcomer, program))
      await pause(restMs)
      await newcomer.callApi('Leave')
      await newcomer.waitForAgentExit()
      await wipe({ hosts: [newcomer] })
      await pause(restMs)
    }
    return taken
  })
  if (!rounds) return { figures: [], notes: [noObserver] }
  const routed = rounds.map(({ routedMs }) => routedMs)
  const reached = (at: number) => rounds.map((round) => round.steps[at] ?? Number.NaN)
  return {
    figures: [
      figure('start of one more host to its route in the last kernel', 'ms', routed),
      ...steps.map(([, step], at) => figure(`  ${step}`, 'ms', reached(at))),
    ],
    notes: [],
  }
}

async function joined(
  { hosts, observer }: Cluster,
  newcomer: LabHost,
  program: string,
): Promise<Round> {
  // The lowest free subnet of the default pool.
  const taken = new Set((await hosts[0]?.callApi('Claims'))?.claims.map(({ prefix }) => prefix))
  const subnets = Array.from(
    { length: 1_024 },
    (_, at) => `172.${16 + (at >> 6)}.${(at & 63) * 4}.0/22`,
  )
  const destination = subnets.find((subnet) => !taken.has(subnet)) ?? ''
  const routed = everywhere(observer, { type: 'added', destination, places: hosts.length })
  const startedAt = monotonicNow()
  const wallMs = Date.now()
  await newcomer.startAgent([...seedOptions(hosts), ...firewallOfUp], program)
  const routedMs = Math.max(...(await routed).values()) - startedAt
  await newcomer.waitForNote('claim-confirmed')
  return { routedMs, steps: steps.map(([code]) => since(wallMs, newcomer, code)) }
}
