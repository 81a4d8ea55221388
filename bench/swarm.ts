/** Compares starling, as `starling up` leaves it, with Swarm's attachable overlay on the same three hosts. */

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
  connect,
  type Hosts,
  type Network,
  networks,
  runLine,
  startContainers,
} from './swarm-hosts.ts'
import { answered, namesKnown } from './swarm-names.ts'
import { cpuTimes, type Rounds, rates } from './swarm-traffic.ts'

export const swarm: Benchmark = async (options) => {
  const { quick, print } = options
  const lacking = isThere('iperf3') ? installRuntimes() : 'this machine lacks iperf3'
  if (lacking !== undefined) return { figures: [], notes: [lacking] }
  const sizes = quick ? { rounds: 1, seconds: 1 } : { rounds: 25, seconds: 1 }
  const lab = new Lab({ name: `starling-bench-${process.pid}` })
  try {
    await lab.up()
    print('three hosts boot, and join both networks')
    await using hosts = await bootHosts(lab)
    await connect(hosts)
    const containers = {
      starling: await startContainers(hosts, 'starling'),
      swarm: await startContainers(hosts, 'swarm'),
    }
    await namesKnown(containers)
    print(`traffic, ${sizes.rounds} rounds in turns`)
    const figures = [
      ...(await rates(containers, sizes)),
      ...(await cpuTimes(containers, sizes)),
      ...(await withoutTables(hosts, containers, sizes)),
    ]
    print('one host falls silent, and then two')
    figures.push(await silence(hosts, containers, options))
    return { figures, notes: await startsAlone(hosts, quick ? 5_000 : 20_000) }
  } finally {
    await lab.down()
  }
}

/** Shows the most that any change of starling's rules could gain. The agents write the tables again at their start. */
async function withoutTables(
  { first, near, far }: Hosts,
  containers: ByNetwork<Containers>,
  sizes: Rounds,
): Promise<Figure[]> {
  const onAll = (script: string) => Promise.all([first, near, far].map((host) => host.sh(script)))
  await onAll('systemctl stop starling')
  await onAll(`nft list tables | grep ' starling' | sed 's/^/delete /' | nft -f -`)
  const figures = await cpuTimes(containers, sizes, ", without starling's tables")
  await onAll('systemctl start starling')
  await allAreWell(first)
  return figures
}

/** Both networks lose the same host at the same moment. */
async function silence(
  { first, near }: Hosts,
  containers: ByNetwork<Containers>,
  { quick, print }: BenchmarkOptions,
): Promise<Figure> {
  const rounds = quick ? 1 : 5
  const takenMs = { starling: [] as number[], swarm: [] as number[] }
  for (let round = 0; round < rounds; round += 1) {
    // Both networks get time to settle after the restart or the last fault.
    if (!quick) await sleep(15_000)
    await near.host.disconnect()
    const fromMs = performance.now()
    const watch = async (network: Network): Promise<void> => {
      await answered(containers[network], 'near', 'NXDOMAIN')
      takenMs[network].push(performance.now() - fromMs)
    }
    await Promise.all(networks.map(watch))
    print(networks.map((each) => `${each} ${takenMs[each].at(-1)?.toFixed(0)} ms`).join(', '))
    await near.host.reconnect('br1')
    await namesKnown(containers)
    await allAreWell(first)
  }
  return figure("a silent host's names go", 'ms', takenMs.starling, {
    against: { what: 'Swarm', samples: takenMs.swarm },
  })
}

async function startsAlone({ first, near, far }: Hosts, waitMs: number): Promise<string[]> {
  await Promise.all([near, far].map(({ host }) => host.disconnect()))
  await sleep(waitMs)
  const notes: string[] = []
  for (const network of networks) {
    const line = `timeout 40 ${runLine(network, `${network}-alone`)}`
    const { exitCode, stderr } = await first.tryScript(line)
    const outcome = exitCode === 0 ? 'starts' : `does not start: ${stderr.trim() || 'no answer'}`
    notes.push(`with two of three hosts lost, a container on the network ${network} ${outcome}`)
  }
  return notes
}
