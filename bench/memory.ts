/** Measures the memory and CPU time of an idle agent and its monitor. */

import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import type { LabHost } from '../simulations/lab/host.ts'
import { monotonicNow } from '../simulations/lab/observer.ts'
import { childPidsOf, cpuTimeMs, memoryMb } from '../simulations/lab/processes.ts'
import { loadOrCreateIdentity } from '../src/adapters/store/identity.ts'
import { openStore } from '../src/adapters/store/store.ts'
import type { NodeRecord } from '../src/core/records/record.ts'
import type { StoredContainerLists } from '../src/core/vocabulary/effect.ts'
import { createEntrySigner, keyPairFromSeed } from '../src/wire/signature.ts'
import { type Benchmark, type Figure, figure } from './benchmark.ts'
import { type Cluster, firewallOfUp, noObserver, startAgents, withCluster } from './cluster.ts'
import { recordOf, seedOf } from './records.ts'

const reader = 'its reader'

export const memory: Benchmark = async ({ quick, print, program }) => {
  const peers = quick ? 1 : 16
  const idleMs = quick ? 1_000 : 60_000
  print(`${peers + 1} agents, idle for ${idleMs / 1_000} s`)
  const connected = await withCluster(peers + 1, async (cluster) => {
    await startAgents(cluster, program)
    // Excludes remaining work of the start, such as compilation.
    await pause(quick ? 500 : 60_000)
    return idle(cluster, idleMs)
  })
  if (!connected) return { figures: [], notes: [noObserver] }
  const figures: Figure[] = [
    figure(`CPU of an idle agent with ${peers} peers`, '%', connected.cpu.agent, {
      goal: { medianMax: 0.5 },
    }),
    figure(`CPU of ${reader}`, '%', connected.cpu.reader),
    ...figuresOf(`with ${peers} peers`, connected.memory, 150),
  ]
  for (const known of quick ? [3] : [3, 1_024]) {
    print(`one agent that knows ${known} nodes`)
    const alone = await withCluster(1, (cluster) =>
      knowing(cluster, program, known, quick ? 500 : 20_000),
    )
    if (alone) figures.push(...figuresOf(`that knows ${known} nodes`, [alone]))
  }
  return {
    figures,
    notes: [
      'RSS; "own" is what is shared with no other process: Node\'s binary is mapped once for all',
    ],
  }
}

/** The settings of `up`, with the pool of the invented records. */
export const agentPool = [...firewallOfUp, '--pool', '172.16.0.0/12', '--prefix-length', '24']

interface Taken {
  readonly agent: ReturnType<typeof memoryMb>
  readonly reader: ReturnType<typeof memoryMb>
}

function figuresOf(what: string, taken: readonly Taken[], goalMb?: number): Figure[] {
  const goal = goalMb === undefined ? {} : { goal: { medianMax: goalMb } }
  return [
    figure(
      `agent ${what}`,
      'MB',
      taken.map(({ agent }) => agent.rss),
    ),
    figure(
      `${reader}`,
      'MB',
      taken.map((each) => each.reader.rss),
    ),
    figure(
      'both',
      'MB',
      taken.map((each) => each.agent.rss + each.reader.rss),
      goal,
    ),
    figure(
      'both, own',
      'MB',
      taken.map((each) => each.agent.own + each.reader.own),
    ),
  ]
}

async function idle({ hosts }: Cluster, idleMs: number) {
  const pids = hosts.map(pidsOf)
  const used = () =>
    pids.map(({ agent, reader: child }) => ({ agent: cpuTimeMs(agent), reader: cpuTimeMs(child) }))
  const before = used()
  const startedAt = monotonicNow()
  await pause(idleMs)
  const elapsed = monotonicNow() - startedAt
  const cpu: { agent: number[]; reader: number[] } = { agent: [], reader: [] }
  for (const [index, after] of used().entries()) {
    for (const who of ['agent', 'reader'] as const) {
      cpu[who].push((100 * (after[who] - (before[index]?.[who] ?? 0))) / elapsed)
    }
  }
  return { cpu, memory: pids.map(takenBy) }
}

/** Starts an agent that remembers `count` nodes, none of which exists. */
async function knowing(
  { hosts }: Cluster,
  program: string,
  count: number,
  settleMs: number,
): Promise<Taken> {
  const [host] = hosts
  if (!host) throw new Error('a cluster has at least one host')
  await remember(host, count)
  await host.startAgent([...agentPool, '--join-timeout-ms', '1000'], program)
  await host.waitForNote('claim-confirmed', { timeoutMs: 60_000 })
  await pause(settleMs)
  const routes = await host.routes()
  // One of them has this host's own address and thus no route.
  if (routes.length < count - 1) throw new Error(`${routes.length} routes to ${count} nodes`)
  return takenBy(pidsOf(host))
}

export async function remember(
  { directory }: LabHost,
  count: number,
  more: (index: number) => Partial<NodeRecord> = () => ({}),
  listsOf: (index: number) => StoredContainerLists['lists'] = () => [],
): Promise<void> {
  const state = join(directory, 'state')
  await mkdir(directory, { recursive: true })
  const own = await loadOrCreateIdentity(state, () => seedOf(0xffff_ffff))
  const store = await openStore(state, own.id)
  const entries = Array.from({ length: count }, (_, index) => {
    const keys = keyPairFromSeed(seedOf(index))
    const lists = listsOf(index)
    const heads = lists.map(([name, { root }]) => ({ name, root, added: '', removed: '' }))
    const record = recordOf(index, { ...more(index), origin: keys.id, lists: heads })
    return { entry: createEntrySigner(keys)(record), node: keys.id, lists }
  })
  await store.persistKnownEntries(
    entries.map(({ entry }) => ({ entry, remainMs: Number.POSITIVE_INFINITY })),
  )
  for (const each of entries) if (each.lists.length > 0) await store.persistLists(each)
}

function pidsOf(host: LabHost): { agent: number; reader: number } {
  const agent = host.agentPid
  const [child] = agent === undefined ? [] : childPidsOf(agent)
  if (agent === undefined || child === undefined) throw new Error(`${host.name} has no agent`)
  return { agent, reader: child }
}

const takenBy = (pids: { agent: number; reader: number }): Taken => ({
  agent: memoryMb(pids.agent),
  reader: memoryMb(pids.reader),
})
