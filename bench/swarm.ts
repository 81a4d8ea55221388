/** Compares starling, as `starling up` leaves it, with Swarm's attachable overlay on three equal hosts. */

import { setTimeout as sleep } from 'node:timers/promises'
import { isThere } from '../setup/machine.ts'
import { installRuntimes } from '../setup/runtimes.ts'
import { Lab } from '../simulations/lab/lab.ts'
import { type Benchmark, type BenchmarkOptions, type Figure, figure } from './benchmark.ts'
import {
  allAreWell,
  type ByNetwork,
  bootHosts,
  type Containers,
  endpointsOf,
  type Hosts,
  type Network,
  networks,
  runLine,
  startContainers,
} from './swarm-hosts.ts'
import { timeForming } from './swarm-join.ts'
import { answered, namesKnown, timeNewNames } from './swarm-names.ts'
import { cpuTimes, rates } from './swarm-traffic.ts'

export const swarm: Benchmark = async (options) => {
  const { quick, print } = options
  const lacking = isThere('iperf3') ? await installRuntimes() : 'this machine lacks iperf3'
  if (lacking !== undefined) return { figures: [], notes: [lacking] }
  const sizes = quick ? { rounds: 1, seconds: 1 } : { rounds: 25, seconds: 1 }
  print('four hosts form their clusters')
  const forming = await timeForming(quick ? 1 : 5)
  const lab = new Lab({ name: `starling-bench-${process.pid}` })
  try {
    await lab.up()
    print('six hosts boot')
    await using hosts = await bootHosts(lab)
    const containers = await startContainers(hosts)
    await namesKnown(containers)
    print(`traffic and new containers, ${sizes.rounds} rounds in turns`)
    const ends = { ...containers, hosts: await endpointsOf(hosts.swarm) }
    const figures = [
      ...forming,
      ...(await rates(ends, sizes)),
      ...(await cpuTimes(ends, sizes)),
      ...(await timeNewNames(hosts, containers, sizes.rounds)),
    ]
    print('one host falls silent, and then two')
    figures.push(await silence(hosts, containers, options))
    return { figures, notes: await startsAlone(hosts, quick ? 5_000 : 20_000) }
  } finally {
    await lab.down()
  }
}

/** Both networks lose a host at the same moment. */
async function silence(
  hosts: ByNetwork<Hosts>,
  containers: ByNetwork<Containers>,
  { quick, print }: BenchmarkOptions,
): Promise<Figure> {
  const rounds = quick ? 1 : 5
  const victims = networks.map((network) => hosts[network].near.host)
  const takenMs = { starling: [] as number[], swarm: [] as number[] }
  for (let round = 0; round < rounds; round += 1) {
    // Both networks get time to settle after the last fault.
    if (!quick) await sleep(15_000)
    await Promise.all(victims.map((host) => host.disconnect()))
    const fromMs = performance.now()
    const watch = async (network: Network): Promise<void> => {
      await answered(containers[network], 'near', 'NXDOMAIN')
      takenMs[network].push(performance.now() - fromMs)
    }
    await Promise.all(networks.map(watch))
    print(networks.map((each) => `${each} ${takenMs[each].at(-1)?.toFixed(0)} ms`).join(', '))
    await Promise.all(victims.map((host) => host.reconnect('br1')))
    await namesKnown(containers)
    await allAreWell(hosts.starling.first)
  }
  return figure("a silent host's names go", 'ms', takenMs.starling, {
    against: { what: 'Swarm', samples: takenMs.swarm },
  })
}

async function startsAlone(hosts: ByNetwork<Hosts>, waitMs: number): Promise<string[]> {
  const victims = networks.flatMap((network) => [hosts[network].near, hosts[network].far])
  await Promise.all(victims.map(({ host }) => host.disconnect()))
  await sleep(waitMs)
  const notes: string[] = []
  for (const network of networks) {
    const line = `timeout 40 ${runLine(network, `${network}-alone`)}`
    const { exitCode, stderr } = await hosts[network].first.tryScript(line)
    const outcome = exitCode === 0 ? 'starts' : `does not start: ${stderr.trim() || 'no answer'}`
    notes.push(`with two of three hosts lost, a container on the network ${network} ${outcome}`)
  }
  return notes
}
