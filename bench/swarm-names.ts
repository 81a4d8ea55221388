/** Waits for the answers of Docker's resolver about the containers of other hosts. */

import { setTimeout as sleep } from 'node:timers/promises'
import { LineBasedProcess } from '../simulations/lab/line-program.ts'
import { monotonicNow } from '../simulations/lab/observer.ts'
import { until } from '../simulations/lab/poll.ts'
import { runAllowingFailure } from '../simulations/lab/programs.ts'
import { type Figure, figure } from './benchmark.ts'
import {
  type ByNetwork,
  type Containers,
  type Hosts,
  inside,
  type Network,
  networks,
  runLine,
} from './swarm-hosts.ts'

const askerScript = new URL('./names-asker.ts', import.meta.url).pathname

type StartTimes = Readonly<Record<'resolvedMs' | 'runningMs', number>>

/** A name is of use only once its container runs, so this times both. */
export async function timeNewNames(
  hosts: ByNetwork<Hosts>,
  containers: ByNetwork<Containers>,
  rounds: number,
): Promise<Figure[]> {
  const start = async (network: Network, name: string): Promise<StartTimes> => {
    const { first, near } = hosts[network]
    let resolvedAt: number | undefined
    const asker = await LineBasedProcess.startInNamespace(
      first.host.namespace,
      inside(containers[network].first, process.execPath, askerScript, '127.0.0.11'),
      ([at]) => {
        resolvedAt = Number(at)
      },
    )
    // Swarm gossips at fixed intervals, which the starts must not follow.
    await sleep(1_000 + 200 * Math.random())
    const startedAt = monotonicNow()
    asker.send(name)
    await near.sh(runLine(network, name))
    const runningMs = monotonicNow() - startedAt
    const resolvedMs = (await until(`${name} resolves`, () => resolvedAt)) - startedAt
    await asker.stop()
    await near.sh(`docker rm -f ${name}`)
    return { resolvedMs, runningMs }
  }
  const taken: ByNetwork<StartTimes[]> = { starling: [], swarm: [] }
  for (let round = 0; round < rounds; round += 1)
    for (const network of networks) taken[network].push(await start(network, `new${round}`))
  const compare = (what: string, timeOf: (times: StartTimes) => number) =>
    figure(what, 'ms', taken.starling.map(timeOf), {
      against: { what: 'Swarm', samples: taken.swarm.map(timeOf) },
      goal: { ratioMin: 1 },
    })
  return [
    compare('docker run until another host resolves the name', ({ resolvedMs }) => resolvedMs),
    compare('  until the command returns', ({ runningMs }) => runningMs),
  ]
}

export async function namesKnown(containers: ByNetwork<Containers>): Promise<void> {
  for (const network of networks)
    for (const host of ['near', 'far'] as const)
      await answered(containers[network], host, 'NOERROR')
}

/** Waits until Docker's resolver in the first container gives this status for the container of `host`. */
export function answered(
  containers: Containers,
  host: keyof Containers,
  status: string,
): Promise<unknown> {
  const { name } = containers[host]
  const dig = inside(containers.first, 'dig', '-r', '+tries=1', '+timeout=1', '@127.0.0.11', name)
  const isSo = async () => (await runAllowingFailure(dig)).stdout.includes(`status: ${status},`)
  return until(`${name} is ${status}`, isSo, 180_000)
}
