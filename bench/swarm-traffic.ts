/** Measures traffic between the containers of starling, between those of Swarm and between Swarm's hosts, in turns. */

import { until } from '../simulations/lab/poll.ts'
import { run } from '../simulations/lab/programs.ts'
import { type Figure, figure } from './benchmark.ts'
import {
  type ByHost,
  type Endpoint,
  packetBytes,
  packetTimesUs,
  paths,
  type Way,
} from './packets.ts'
import { inside, networks } from './swarm-hosts.ts'

const contestants = [...networks, 'hosts'] as const

type ByContestant<T> = Readonly<Record<(typeof contestants)[number], T>>

interface Rounds {
  readonly rounds: number
  /** How long one connection sends. */
  readonly seconds: number
}

/** What the receiver has counted, in the report of iperf3. */
interface Received {
  readonly bytes: number
  readonly seconds: number
}

const loads = [
  { text: 'megabytes by TCP', options: [], unitBytes: 1e6, ratioMin: { near: 1, far: 1 } },
  {
    text: `UDP packets of ${packetBytes} bytes`,
    options: ['--udp', '--bitrate', '0', '--length', `${packetBytes}`],
    unitBytes: packetBytes,
    ratioMin: { near: 1.25, far: 1 },
  },
] as const

export async function rates(
  ends: ByContestant<ByHost<Endpoint>>,
  { rounds, seconds }: Rounds,
): Promise<Figure[]> {
  const noSamples = (): ByContestant<number[]> => ({ starling: [], swarm: [], hosts: [] })
  const series = loads.flatMap((load) =>
    paths.map((path) => ({ load, path, samples: noSamples() })),
  )
  for (let round = 0; round < rounds; round += 1) {
    for (const { load, path, samples } of series) {
      for (const contestant of round % 2 ? contestants : contestants.toReversed()) {
        const { first: from, [path.to]: to } = ends[contestant]
        const received = await iperf({ from, to }, ['--time', `${seconds}`, ...load.options])
        samples[contestant].push(received.bytes / load.unitBytes / received.seconds)
      }
    }
  }
  return series.flatMap(({ load, path, samples }) =>
    figuresOf(`${load.text} ${path.text}`, '/s', samples, load.ratioMin[path.to]),
  )
}

/** Rates vary with the machine's load, whereas the ratio of these times does not. */
export async function cpuTimes(
  ends: ByContestant<ByHost<Endpoint>>,
  { rounds }: Rounds,
): Promise<Figure[]> {
  const figures: Figure[] = []
  for (const { to, text } of paths) {
    const ways = contestants.map((each) => ({ from: ends[each].first, to: ends[each][to] }))
    const samples = await packetTimesUs('burst', ways, { rounds, turns: 200 })
    const [starling = [], swarm = [], hosts = []] = samples
    const what = `CPU time of 1,000 such packets ${text}`
    figures.push(...figuresOf(what, 'ms', { starling, swarm, hosts }))
  }
  return figures
}

const figuresOf = (
  what: string,
  unit: Figure['unit'],
  { starling, swarm, hosts }: ByContestant<readonly number[]>,
  ratioMin?: number,
): Figure[] => [
  figure(what, unit, starling, {
    against: { what: 'Swarm', samples: swarm },
    ...(ratioMin && { goal: { ratioMin } }),
  }),
  figure('  the same', unit, starling, { against: { what: 'host to host', samples: hosts } }),
]

async function iperf({ from, to }: Way, options: readonly string[]): Promise<Received> {
  const limit = { timeoutMs: 60_000 }
  const send = async (): Promise<string> => {
    await until('iperf3 listens', async () =>
      (await run(inside(to, 'ss', '-lnt'))).includes(':5201 '),
    )
    return run(inside(from, 'iperf3', '--json', '--client', to.address, ...options), limit)
  }
  const [, report] = await Promise.all([
    run(inside(to, 'iperf3', '--server', '--one-off'), limit),
    send(),
  ])
  const received = (JSON.parse(report) as { end: { sum_received?: Received } }).end.sum_received
  if (!received) throw new Error(`iperf3 has no result: ${report.slice(-300)}`)
  return received
}
