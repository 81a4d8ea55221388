/** Measures traffic between the containers of starling and between those of Swarm, in turns. */

import { until } from '../simulations/lab/poll.ts'
import { run } from '../simulations/lab/programs.ts'
import { type Figure, figure } from './benchmark.ts'
import { packetBytes, packetTimesUs, paths } from './packets.ts'
import {
  type ByNetwork,
  type Containers,
  inside,
  networks,
  type RunningContainer,
} from './swarm-hosts.ts'

export interface Rounds {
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
  containers: ByNetwork<Containers>,
  { rounds, seconds }: Rounds,
): Promise<Figure[]> {
  const series = loads.flatMap((load) =>
    paths.map((path) => ({ load, path, starling: [] as number[], swarm: [] as number[] })),
  )
  for (let round = 0; round < rounds; round += 1) {
    for (const each of series) {
      for (const network of round % 2 ? networks : networks.toReversed()) {
        const { first, [each.path.to]: to } = containers[network]
        const options = ['--time', `${seconds}`, ...each.load.options]
        const received = await iperf({ from: first, to }, options)
        each[network].push(received.bytes / each.load.unitBytes / received.seconds)
      }
    }
  }
  return series.map(({ load, path, starling, swarm }) =>
    figure(`${load.text} ${path.text}`, '/s', starling, {
      against: { what: 'Swarm', samples: swarm },
      goal: { ratioMin: load.ratioMin[path.to] },
    }),
  )
}

/** Rates vary with the machine's load, whereas the ratio of these times does not. `condition` ends each name. */
export async function cpuTimes(
  containers: ByNetwork<Containers>,
  { rounds }: Rounds,
  condition = '',
): Promise<Figure[]> {
  const ways = paths.flatMap(({ to }) =>
    networks.map((network) => ({ from: containers[network].first, to: containers[network][to] })),
  )
  const samples = await packetTimesUs('burst', ways, { rounds, turns: 200 })
  return paths.map(({ text }, at) =>
    figure(`CPU time of 1,000 such packets ${text}${condition}`, 'ms', samples[2 * at] ?? [], {
      against: { what: 'Swarm', samples: samples[2 * at + 1] ?? [] },
    }),
  )
}

async function iperf(
  { from, to }: { from: RunningContainer; to: RunningContainer },
  options: readonly string[],
): Promise<Received> {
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
