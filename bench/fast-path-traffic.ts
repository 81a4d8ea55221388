/** Measures a small packet's cost on this kernel: by Swarm's data path alone, then beside starling without and with its fast path. */

import { Lab } from '../simulations/lab/lab.ts'
import { type BenchmarkOptions, type Figure, figure } from './benchmark.ts'
import { countForwarded, type DualStackContainer, families } from './docker-stand-in.ts'
import {
  addContainers,
  addHosts,
  freezeAgents,
  freezeAgentsWithFlowtables,
  type Hosts,
  startAgents,
  stopAgents,
} from './fast-path-hosts.ts'
import { buildOverlay } from './overlay.ts'
import {
  type ByHost,
  packetsPerTurn,
  packetTimesUs,
  paths,
  type Repetitions,
  type Way,
} from './packets.ts'

/** Describes how to report the kernel's clock, which counts either real time or instructions. */
export interface Clock {
  /** Starts the name of each figure. */
  readonly quantity: string
  readonly unit: Figure['unit']
  /** The reported value for a packet that takes a microsecond. */
  readonly unitsPerUs: number
  readonly repetitions: Repetitions
}

type Containers = ByHost<DualStackContainer>

const cases = paths.flatMap((path) =>
  families.flatMap((family) => (['tcp', 'udp'] as const).map((load) => ({ path, family, load }))),
)

type Case = (typeof cases)[number]

const ratioMinByPath = { near: 1.7, far: 1.05 }

export async function measureTraffic(
  clock: Clock,
  { program, print }: BenchmarkOptions,
): Promise<Figure[]> {
  const lab = new Lab({ name: `starling-bench-${process.pid}` })
  try {
    await lab.up()
    const hosts = await addHosts(lab)
    const swarm = await buildOverlay(hosts)
    const figures: Figure[] = []

    // Swarm's outer packets pass starling's tables and hooks too. These figures show how much that costs Swarm.
    print("Swarm's path, before any agent runs")
    for (const each of cases) {
      const [samples = []] = await sample(each, [swarm], clock)
      figures.push(figure(nameOf(each, clock, "Swarm's path alone"), clock.unit, samples))
    }

    print('starling without the fast path')
    await startAgents(hosts, program, [])
    const starling = await addContainers(hosts)
    const compare = async (each: Case, condition: string, ratioMin?: number): Promise<Figure> => {
      const [ours = [], theirs = []] = await sample(each, [starling, swarm], clock)
      return figure(nameOf(each, clock, condition), clock.unit, ours, {
        against: { what: "Swarm's path", samples: theirs },
        ...(ratioMin && { goal: { ratioMin } }),
      })
    }
    {
      using _ = await freezeAgents(hosts)
      for (const each of cases) figures.push(await compare(each, 'no fast path'))
    }
    await stopAgents(hosts)

    print('starling with the fast path')
    await startAgents(hosts, program, ['--fast-path'])
    using _ = await freezeAgentsWithFlowtables(hosts)
    for (const each of cases) {
      const measure = () => compare(each, 'fast path', ratioMinByPath[each.path.to])
      figures.push(await requireOffload(hosts, each, clock, measure))
    }
    return figures
  } catch (error) {
    for (const host of lab.hosts) console.error(host.logTail())
    throw error
  } finally {
    await lab.down()
  }
}

const describe = ({ path, family, load }: Case): string =>
  `${load.toUpperCase()} over IPv${family} ${path.text}`

const nameOf = (each: Case, { quantity }: Clock, condition: string): string =>
  `${quantity}, ${describe(each)}, ${condition}`

/** Returns the samples of each network, which take turns. */
async function sample(
  { path, family, load }: Case,
  networks: readonly Containers[],
  { repetitions, unitsPerUs }: Clock,
): Promise<number[][]> {
  const ways = networks.map(
    (containers): Way => ({ from: containers.first[family], to: containers[path.to][family] }),
  )
  const timesUs = await packetTimesUs(load, ways, repetitions)
  return timesUs.map((samples) => samples.map((timeUs) => timeUs * unitsPerUs))
}

/**
 * Throws unless the packets of `measure` have bypassed `FORWARD` on both hosts. Conntrack's flag `[OFFLOAD]` would
 * prove less: a connection has it even if only one direction finds the flowtable.
 */
async function requireOffload(
  hosts: Hosts,
  each: Case,
  { repetitions: { rounds, turns } }: Clock,
  measure: () => Promise<Figure>,
): Promise<Figure> {
  const ends = [hosts.first, hosts[each.path.to]]
  const count = () =>
    Promise.all(ends.map(({ namespace }) => countForwarded(namespace, each.family)))
  const before = await count()
  const result = await measure()
  const after = await count()
  const sent = rounds * turns * packetsPerTurn
  for (const [at, { name }] of ends.entries()) {
    const forwarded = (after[at] ?? 0) - (before[at] ?? 0)
    // The first and last packets of each connection take the ordinary path.
    if (forwarded > sent / 10)
      throw new Error(
        `${describe(each)} was not offloaded: ${forwarded} of ${sent} packets passed FORWARD on ${name}`,
      )
  }
  return result
}
