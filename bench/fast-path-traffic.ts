/** Measures a small packet's cost on hosts with starling, in turns with equal hosts on which no agent has ever run. */

import { Lab } from '../simulations/lab/lab.ts'
import { type BenchmarkOptions, type Figure, figure } from './benchmark.ts'
import { countForwarded, type DualStackContainer, families } from './docker-stand-in.ts'
import {
  addContainers,
  addHosts,
  addIsolatedContainers,
  addLans,
  freezeAgents,
  freezeAgentsWithFlowtables,
  growToFiveNodes,
  type Hosts,
  startAgents,
  stopAgents,
  switchAllFeaturesOn,
  waitForIsolation,
} from './fast-path-hosts.ts'
import { buildOverlay } from './overlay.ts'
import {
  type ByHost,
  endpointOf,
  type Load,
  packetsPerTurn,
  packetTimesUs,
  paths,
  type Repetitions,
  type Way,
} from './packets.ts'
import { buildStaticRoutes } from './static-routes.ts'

/** Describes how to report the kernel's clock, which counts either real time or instructions. */
export interface Clock {
  /** Starts the name of each figure. */
  quantityOf(thing: 'packet' | 'connection'): string
  readonly unit: Figure['unit']
  /** The reported value for a packet that takes a microsecond. */
  readonly unitsPerUs: number
  readonly repetitions: Repetitions
}

interface Stage {
  readonly clock: Clock
  readonly hosts: Hosts
  /** The hosts without starling, which carry Swarm's path and the static routes. */
  readonly bare: Hosts
  readonly starling: ByHost<DualStackContainer>
  readonly swarm: ByHost<DualStackContainer>
  readonly byHand: ByHost<DualStackContainer>
}

const loads = ['tcp', 'udp'] as const
const cases = paths.flatMap((path) =>
  families.flatMap((family) => loads.map((load) => ({ path, family, load }))),
)

const connections = paths.map((path) => ({ path, family: 4, load: 'connect' }) as const)

type Case = (typeof cases | typeof connections)[number]

/** The least that the other's cost divided by starling's should be. */
interface Goals {
  readonly swarm?: number
  readonly staticRoutes?: number
}

const ratioMinByPath = { near: 1.65, far: 1.07 }
/** A TCP packet may cost 5 % more than on static routes. */
const ratioMinToStaticRoutes = 0.9524
/** With isolation, a TCP packet on one LAN may cost 10 % more than on static routes, and a connection 19 %. */
const ratiosMinWithIsolation = { tcp: 0.9091, connect: 0.84 }
const allFeaturesPercentMax = 25
const loopbackPercentMax = 9

export async function measureTraffic(
  clock: Clock,
  { program, print }: BenchmarkOptions,
): Promise<Figure[]> {
  const lab = new Lab({ name: `starling-bench-${process.pid}` })
  try {
    await lab.up()
    await addLans(lab)
    const hosts = await addHosts(lab)
    const bare = await addHosts(lab)
    const swarm = await buildOverlay(bare)
    const byHand = await buildStaticRoutes(bare)
    const figures: Figure[] = []

    print('starling with the fast path')
    await startAgents(hosts, program, ['--fast-path'])
    const stage = { clock, hosts, bare, swarm, byHand, starling: await addContainers(hosts) }
    {
      using _ = await freezeAgentsWithFlowtables(lab, hosts)
      for (const each of cases) {
        const goals = { ...goalsOf(each), swarm: ratioMinByPath[each.path.to] }
        const measure = () => compare(stage, each, 'fast path', goals)
        figures.push(...(await requireOffload(stage, each, measure)))
      }
      for (const each of connections) figures.push(...(await compare(stage, each, 'fast path', {})))
      figures.push(...(await tollsOf(stage, 'fast path', loopbackPercentMax)))
    }
    await stopAgents(lab)

    print('starling without the fast path')
    await startAgents(hosts, program, [])
    {
      using _ = await freezeAgents(lab)
      for (const each of [...cases, ...connections])
        figures.push(...(await compare(stage, each, 'no fast path', goalsOf(each))))
      figures.push(...(await tollsOf(stage, 'no fast path', loopbackPercentMax)))
    }
    print('starling with isolation')
    const isolated = { ...stage, starling: await addIsolatedContainers(hosts) }
    await waitForIsolation(hosts, isolated.starling)
    {
      using _ = await freezeAgents(lab)
      for (const each of [...cases, ...connections])
        figures.push(...(await compare(isolated, each, 'isolated', goalsWithIsolation(each))))
      figures.push(...(await tollsOf(stage, 'isolated')))
    }
    await stopAgents(lab)

    print('starling among five nodes')
    await startAgents(hosts, program, ['--isolate', 'off'])
    await growToFiveNodes(lab, hosts, program)
    {
      using _ = await freezeAgents(lab)
      figures.push(...(await tollsOf(stage, 'no fast path, five nodes', loopbackPercentMax)))
    }

    print('starling with all features')
    await switchAllFeaturesOn(hosts, program)
    using _ = await freezeAgents(lab)
    return [...figures, ...(await tollsOf(stage, 'all features', allFeaturesPercentMax))]
  } catch (error) {
    for (const host of lab.hosts) console.error(host.logTail())
    throw error
  } finally {
    await lab.down()
  }
}

const describe = ({ path, family, load }: Case): string =>
  `${load === 'connect' ? 'TCP' : load.toUpperCase()} over IPv${family} ${path.text}`

const goalsOf = ({ load }: Case): Goals =>
  load === 'tcp' ? { staticRoutes: ratioMinToStaticRoutes } : {}

const goalsWithIsolation = ({ path, load }: Case): Goals =>
  path.to === 'near' && load !== 'udp' ? { staticRoutes: ratiosMinWithIsolation[load] } : {}

async function compare(
  { clock, bare, starling, swarm, byHand }: Stage,
  each: Case,
  condition: string,
  goals: Goals,
): Promise<Figure[]> {
  const { path, family, load } = each
  const ways = [
    ...[starling, swarm, byHand].map((all) => ({
      from: all.first[family],
      to: all[path.to][family],
    })),
    { from: await endpointOf(bare.first, family), to: await endpointOf(bare[path.to], family) },
  ]
  const [ours = [], theirs = [], manual = [], native = []] = await sample(load, ways, clock)
  const quantity = clock.quantityOf(load === 'connect' ? 'connection' : 'packet')
  return [
    figure(`${quantity}, ${describe(each)}, ${condition}`, clock.unit, ours, {
      against: { what: "Swarm's path", samples: theirs },
      ...(goals.swarm && { goal: { ratioMin: goals.swarm } }),
    }),
    figure('  the same', clock.unit, ours, {
      against: { what: 'static routes by hand', samples: manual },
      ...(goals.staticRoutes && { goal: { ratioMin: goals.staticRoutes } }),
    }),
    figure('  the same', clock.unit, ours, { against: { what: 'host to host', samples: native } }),
  ]
}

/** Returns how much more the hosts' own packets cost than those of the hosts without starling. */
async function tollsOf(
  { clock, hosts, bare }: Stage,
  condition: string,
  medianMax?: number,
): Promise<Figure[]> {
  const figures: Figure[] = []
  for (const place of ['on loopback', 'from host to host']) {
    const wayOn = async ({ first, near }: Hosts): Promise<Way> => {
      const from = await endpointOf(first)
      const loopback = { ...from, address: '127.0.0.1' }
      return { from, to: place === 'on loopback' ? loopback : await endpointOf(near) }
    }
    const ways = [await wayOn(hosts), await wayOn(bare)]
    for (const load of loads) {
      const [ours = [], theirs = []] = await sample(load, ways, clock)
      const percents = ours.map((cost, at) => 100 * (cost / (theirs[at] ?? Number.NaN) - 1))
      const isCovered =
        medianMax === allFeaturesPercentMax || (load === 'tcp' && place === 'on loopback')
      const hasGoal = medianMax !== undefined && isCovered
      const what = `extra cost of ${load.toUpperCase()} ${place}, ${condition}`
      figures.push(figure(what, '%', percents, hasGoal ? { goal: { medianMax } } : {}))
    }
  }
  return figures
}

/** Returns the samples of each way. The ways take turns. */
async function sample(
  load: Load,
  ways: readonly Way[],
  { repetitions, unitsPerUs }: Clock,
): Promise<number[][]> {
  const timesUs = await packetTimesUs(load, ways, repetitions)
  return timesUs.map((samples) => samples.map((timeUs) => timeUs * unitsPerUs))
}

/**
 * Throws unless the packets of `measure` have bypassed `FORWARD` on both hosts. Conntrack's flag `[OFFLOAD]` would
 * prove less: a connection has it even if only one direction finds the flowtable.
 */
async function requireOffload(
  { hosts, clock }: Stage,
  each: Case,
  measure: () => Promise<Figure[]>,
): Promise<Figure[]> {
  const { rounds, turns } = clock.repetitions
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
