/** Compares starling, BIRD and FRR on the same hosts, one after the other. */

import { setTimeout as pause } from 'node:timers/promises'
import { ip, routesIn } from '../simulations/lab/iproute.ts'
import { monotonicNow } from '../simulations/lab/observer.ts'
import { memoryMb, preciseCpuTimeMs } from '../simulations/lab/processes.ts'
import { type Benchmark, type Figure, figure } from './benchmark.ts'
import { type Cluster, completion, everywhere, noObserver, withCluster } from './cluster.ts'
import { bird, type Daemons, frr, starling } from './daemons.ts'
import { repaired } from './repair.ts'

/** In the order of the table. */
const rows = {
  announce: ['announce to last kernel', 'ms'],
  withdraw: ['withdraw from last kernel', 'ms'],
  start: ['start until all kernels are complete', 'ms'],
  repair: ['deleted route missing', 'ms'],
  cpu: ['idle CPU of a host', '%'],
  memory: ['RSS of a host', 'MB'],
} as const
type Row = keyof typeof rows
type Taken = Readonly<Record<Row, readonly number[]>>

interface Sizes {
  readonly starts: number
  readonly changes: number
  readonly repairs: number
  readonly settleMs: number
  readonly idleMs: number
}

const sizes: Readonly<Record<'quick' | 'whole', Sizes>> = {
  quick: { starts: 1, changes: 2, repairs: 2, settleMs: 500, idleMs: 500 },
  // For most of a minute after its start, an agent still compiles code and opens connections.
  whole: { starts: 3, changes: 32, repairs: 12, settleMs: 60_000, idleMs: 20_000 },
}

export const peers: Benchmark = async ({ quick, print, hosts = quick ? 2 : 16 }) => {
  const all = [starling, bird, frr]
  const missing = all.flatMap((each) => each.missing ?? [])
  const notes =
    missing.length === 0
      ? []
      : [`not measured, for they are missing: apt-get install ${missing.join(' ')}`]
  const taken = new Map<Daemons, Taken>()
  for (const daemons of all.filter((each) => each.missing === undefined)) {
    print(`${hosts} hosts with ${daemons.name}`)
    const one = await withCluster(hosts, (cluster) =>
      measure(cluster, daemons, sizes[quick ? 'quick' : 'whole']),
    )
    if (!one) return { figures: [], notes: [noObserver] }
    taken.set(daemons, one)
  }
  const figures = (Object.keys(rows) as Row[]).flatMap((row): Figure[] => {
    const [what, unit] = rows[row]
    return [...taken].map(([{ name }, samples]) => figure(`${what}: ${name}`, unit, samples[row]))
  })
  return { figures, notes }
}

async function measure(cluster: Cluster, daemons: Daemons, size: Sizes): Promise<Taken> {
  const { hosts, observer } = cluster
  const start: number[] = []
  await daemons.prepare(hosts)
  try {
    // The first start reads files from the disk and does not count.
    for (let round = 0; round <= size.starts; round += 1) {
      await daemons.stop(hosts)
      const complete = completion(observer, {
        places: hosts.length,
        routes: hosts.length - 1,
        protocol: daemons.protocol,
      })
      const startedAt = monotonicNow()
      const [completeAt] = await Promise.all([complete, daemons.start(hosts)])
      if (round > 0) start.push(completeAt - startedAt)
    }
    await pause(size.settleMs)
    const idle = await idleness(cluster, daemons, size.idleMs)
    const changes = await travels(cluster, daemons, size.changes)
    return { start, ...idle, ...changes, repair: await repairs(cluster, daemons, size.repairs) }
  } finally {
    await daemons.stop(hosts)
  }
}

async function idleness({ hosts }: Cluster, { pidsOf }: Daemons, idleMs: number) {
  const used = () => hosts.map((host) => sum(pidsOf(host).map(preciseCpuTimeMs)))
  const before = used()
  const startedAt = monotonicNow()
  await pause(idleMs)
  const elapsed = monotonicNow() - startedAt
  return {
    cpu: used().map((after, index) => (100 * (after - (before[index] ?? 0))) / elapsed),
    memory: hosts.map((host) => sum(pidsOf(host).map((pid) => memoryMb(pid).rss))),
  }
}

/** Each host announces and withdraws in turn. */
async function travels({ hosts, observer }: Cluster, daemons: Daemons, rounds: number) {
  const operators = await Promise.all(hosts.map((host) => daemons.operator(host)))
  const taken = { announce: [] as number[], withdraw: [] as number[] }
  const places = hosts.length - 1
  const { protocol } = daemons
  try {
    for (let round = 0; round < rounds; round += 1) {
      const destination = `192.168.${round % 256}.0/24`
      for (const [act, type] of [
        ['announce', 'added'],
        ['withdraw', 'removed'],
      ] as const) {
        await anyPhase(400)
        const arrived = everywhere(observer, { type, destination, places, protocol })
        const startedAt = monotonicNow()
        operators[round % hosts.length]?.[act](destination)
        taken[act].push(Math.max(...(await arrived).values()) - startedAt)
      }
    }
  } finally {
    for (const operator of operators) operator.close()
  }
  return taken
}

/** Deletes a learned route and waits until it is back. */
async function repairs({ hosts, observer }: Cluster, { protocol }: Daemons, rounds: number) {
  const missing: number[] = []
  const [host] = hosts
  if (!host) throw new Error('a cluster has hosts')
  for (let round = 0; round < rounds; round += 1) {
    await anyPhase(1_000)
    const [route] = await routesIn(host.namespace, `proto ${protocol}`)
    if (!route) throw new Error('a host of a complete cluster has a route')
    const back = repaired({ hosts, observer }, route.dst)
    await ip(`-n ${host.namespace} route del ${route.dst}`)
    missing.push(await back)
  }
  return missing
}

/** Waits for a random time, so that a polling daemon is met at any point of its interval. */
const anyPhase = (spanMs: number): Promise<void> => pause(150 + Math.random() * spanMs)

const sum = (values: readonly number[]): number => values.reduce((total, each) => total + each, 0)
