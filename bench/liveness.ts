/** Measures how long other hosts keep a route to a silent host, and how soon it returns afterwards. */

import { setTimeout as pause } from 'node:timers/promises'
import { monotonicNow } from '../simulations/lab/observer.ts'
import { type Benchmark, figure } from './benchmark.ts'
import {
  type Cluster,
  everywhere,
  noObserver,
  startAgents,
  subnetOf,
  withCluster,
} from './cluster.ts'

interface Times {
  readonly silent: readonly number[]
  readonly back: readonly number[]
}

/** Time for the agents to finish their start. */
const restMs = 10_000
/** Time for the missed host to refute the reports and to connect to all others. */
const gapMs = 5_000
/** Longer than the phase in which its neighbours dial it frequently. */
const awayMs = 10_000

export const liveness: Benchmark = async ({ quick, print, program, hosts = quick ? 3 : 16 }) => {
  const rounds = quick ? 1 : 10
  const play = (watchMs: number) =>
    withCluster(hosts, async (cluster) => {
      print(`${hosts} agents, a host cut off ${rounds} times, watchMs ${watchMs}`)
      await startAgents(cluster, program, ['--watch-ms', `${watchMs}`])
      if (!quick) await pause(restMs)
      return measure(cluster, { rounds, quick })
    })
  const defaults = await play(quick ? 500 : 1_000)
  const tuned = await play(quick ? 250 : 50)
  if (!defaults || !tuned) return { figures: [], notes: [noObserver] }
  return {
    figures: [
      figure('silent host to unreachable in the last kernel', 'ms', defaults.silent, {
        goal: { medianMax: 5_000 },
      }),
      figure('host back to the last kernel', 'ms', defaults.back, { goal: { medianMax: 800 } }),
      figure('silent host, asked every 50 ms', 'ms', tuned.silent, { goal: { medianMax: 280 } }),
      figure('host back, asked every 50 ms', 'ms', tuned.back),
    ],
    notes: [
      'elsewhere, same set-up on two cores: silent host 295 ms (BIRD with BFD), 283 ms (FRR with BFD); host back 1.9 s (BIRD), 0.8 s (FRR, OSPF)',
    ],
  }
}

/** Drops the host's frames but keeps its carrier. */
async function measure(
  { hosts, observer }: Cluster,
  { rounds, quick }: { rounds: number; quick: boolean },
): Promise<Times> {
  const silent: number[] = []
  const back: number[] = []
  for (let round = 0; round < rounds; round += 1) {
    const victim = hosts[1 + (round % (hosts.length - 1))]
    if (!victim) break
    const destination = await subnetOf(victim)
    const untilAll = async (change: () => Promise<void>): Promise<number> => {
      const written = everywhere(observer, {
        type: 'added',
        destination,
        places: hosts.length - 1,
      })
      const from = monotonicNow()
      await change()
      return Math.max(...(await written).values()) - from
    }
    silent.push(await untilAll(() => victim.disconnect()))
    await pause(quick ? 1_000 : awayMs)
    back.push(await untilAll(() => victim.reconnect()))
    await pause(quick ? 100 : gapMs)
  }
  return { silent, back }
}
