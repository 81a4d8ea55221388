/** Measures the time from an operator's call to the last kernel of a cluster. */

import { setTimeout as pause } from 'node:timers/promises'
import { monotonicNow } from '../simulations/lab/observer.ts'
import { childPidsOf, cpuTimeMs, readProcessMetric } from '../simulations/lab/processes.ts'
import { type ApiClient, connectApi } from '../src/api/client.ts'
import { type Benchmark, figure } from './benchmark.ts'
import { type Cluster, everywhere, noObserver, startAgents, withCluster } from './cluster.ts'
import { stagesOf } from './stages.ts'

/** Longer than the minimum time between two publications, which would otherwise be measured. */
const gapMs = 150
const answerMs = 10_000
/** Models a busy node, but each change is still handled separately. */
const changeMs = 250

export interface Trip {
  readonly startedAt: number
  /** The host that announced. */
  readonly origin: number
  /** The first announcement of this agent. */
  readonly isFirst: boolean
  /** In ms since then: when the agent answered, and when the first and the last kernel changed. */
  readonly answered: number
  readonly first: number
  readonly last: number
  /** The host with the last kernel. */
  readonly lastPlace: number
}

interface Trips {
  readonly announced: readonly Trip[]
  readonly withdrawn: readonly Trip[]
}

export const announce: Benchmark = async ({ quick, print, program, hosts = quick ? 2 : 16 }) => {
  const rounds = quick ? 3 : Math.ceil(100 / hosts) * hosts
  print(`${hosts} agents, ${rounds} announcements, each agent in its turn`)
  const taken = await withCluster(hosts, async (cluster) => {
    await startAgents(cluster, program)
    const idle = await cpuOver(cluster, () => pause(quick ? 500 : 10_000))
    const { agents, readers, elapsed, result } = await cpuOver(cluster, () =>
      measure(cluster, rounds),
    )
    // Subtracts the CPU time that the agents use when idle.
    const each = (used: number, idleUsed: number) =>
      (used - (idleUsed / idle.elapsed) * elapsed) / (2 * rounds)
    return {
      ...result,
      receivers: await receivers(cluster, quick ? 4 : 80),
      agents: each(agents, idle.agents),
      readers: each(readers, idle.readers),
    }
  })
  if (!taken) return { figures: [], notes: [noObserver] }
  print('and where the time goes')
  const stages = await stagesOf(
    hosts,
    async (cluster) => (await measure(cluster, quick ? 3 : 40)).announced,
  )
  const { announced, withdrawn, receivers: received, agents, readers } = taken
  const goal = { medianMax: hosts <= 3 ? 6 : 19 }
  const last = ({ last: ms }: Trip) => ms
  const first = ({ first: ms }: Trip) => ms
  return {
    figures: [
      figure('announce to last kernel', 'ms', announced.map(last), { goal }),
      figure(
        "each agent's first announcement, to last kernel",
        'ms',
        announced.filter(({ isFirst }) => isFirst).map(last),
        { goal },
      ),
      figure('announce to first kernel', 'ms', announced.map(first)),
      figure(
        'announce to answer',
        'ms',
        announced.map(({ answered }) => answered),
      ),
      figure('withdraw to last kernel', 'ms', withdrawn.map(last), { goal }),
      figure('withdraw to first kernel', 'ms', withdrawn.map(first)),
      figure("CPU of a receiver's agent for one change", 'ms', received, {
        goal: { medianMax: 4 },
      }),
      figure('CPU of all agents for one', 'ms', [agents]),
      figure('CPU of all their readers for one', 'ms', [readers]),
    ],
    notes: stages?.stages.map(({ what, ms }) => `${ms.toFixed(2)} ms ${what}`) ?? [],
  }
}

interface Used<T> {
  readonly agents: number
  readonly readers: number
  readonly elapsed: number
  readonly result: T
}

async function cpuOver<T>({ hosts }: Cluster, work: () => Promise<T>): Promise<Used<T>> {
  const agents = hosts.map(({ agentPid }) => agentPid ?? 0)
  const readers = agents.flatMap(childPidsOf)
  // A child may also be an `nft` that is about to end.
  const used = (pids: readonly number[]) =>
    pids.reduce((sum, pid) => sum + readProcessMetric(pid, cpuTimeMs), 0)
  const before = { agents: used(agents), readers: used(readers), at: monotonicNow() }
  const result = await work()
  return {
    agents: used(agents) - before.agents,
    readers: used(readers) - before.readers,
    elapsed: monotonicNow() - before.at,
    result,
  }
}

/** Returns the CPU time of each receiving agent per change, without its idle use. */
async function receivers({ hosts }: Cluster, changes: number): Promise<number[]> {
  const [speaker, ...listeners] = hosts
  if (!speaker) return []
  const used = () => listeners.map(({ agentPid }) => cpuTimeMs(agentPid ?? 0))
  const forMs = changes * changeMs
  const client = await connectApi(speaker.socket)
  try {
    const before = used()
    await pause(forMs)
    const between = used()
    const startedAt = monotonicNow()
    for (let change = 0; change < changes; change += 1) {
      const call = change % 2 === 0 ? 'Announce' : 'Withdraw'
      await client.call(call, { prefix: '192.168.7.0/24' }, answerMs)
      await pause(Math.max(0, startedAt + (change + 1) * changeMs - monotonicNow()))
    }
    return used().map((after, at) => {
      const idle = before[at] ?? 0
      const start = between[at] ?? 0
      return (after - start - (start - idle)) / changes
    })
  } finally {
    client.close()
  }
}

/** Each host announces in turn, because users usually see an agent's first announcement, not its hundredth. */
async function measure({ hosts, observer }: Cluster, rounds: number): Promise<Trips> {
  // Created in advance, so that no command has to start.
  const clients = await Promise.all(hosts.map(({ socket }) => connectApi(socket)))
  const announced: Trip[] = []
  const withdrawn: Trip[] = []
  try {
    for (let round = 0; round < rounds; round += 1) {
      const origin = round % hosts.length
      const client = clients[origin]
      if (!client) break
      const prefix = `192.168.${round % 256}.0/24`
      const travel = async (call: 'Announce' | 'Withdraw'): Promise<Trip> => {
        await pause(gapMs)
        const type = call === 'Announce' ? 'added' : 'removed'
        const arrived = everywhere(observer, {
          type,
          destination: prefix,
          places: hosts.length - 1,
        })
        const startedAt = monotonicNow()
        const answeredAt = await answer(client, call, prefix)
        const times = [...(await arrived)].sort(([, a], [, b]) => a - b)
        const [, firstAt = Number.NaN] = times[0] ?? []
        const [lastPlace = 0, lastAt = Number.NaN] = times.at(-1) ?? []
        return {
          startedAt,
          origin,
          isFirst: round < hosts.length,
          answered: answeredAt - startedAt,
          first: firstAt - startedAt,
          last: lastAt - startedAt,
          lastPlace,
        }
      }
      const one = await travel('Announce')
      const other = await travel('Withdraw')
      announced.push(one)
      withdrawn.push(other)
    }
  } finally {
    for (const client of clients) client.close()
  }
  return { announced, withdrawn }
}

async function answer(
  client: ApiClient,
  call: 'Announce' | 'Withdraw',
  prefix: string,
): Promise<number> {
  await client.call(call, { prefix }, answerMs)
  return monotonicNow()
}
