/** Checks that the overlay which `fast-path` builds by hand costs what Swarm's real overlay costs on the same hosts. */

import { installRuntimes } from '../setup/runtimes.ts'
import { Lab } from '../simulations/lab/lab.ts'
import { type Benchmark, type Figure, figure } from './benchmark.ts'
import { buildOverlay } from './overlay.ts'
import { packetTimesUs, paths } from './packets.ts'
import { bootHosts, endpointsOf, startContainers } from './swarm-hosts.ts'
import { namesKnown } from './swarm-names.ts'

/** A slower copy would flatter starling. */
const goal = { ratioMin: 0.97 }

export const swarmByHand: Benchmark = async ({ quick, print }) => {
  const lacking = await installRuntimes()
  if (lacking !== undefined) return { figures: [], notes: [lacking] }
  const repetitions = quick ? { rounds: 1, turns: 5 } : { rounds: 15, turns: 100 }
  const lab = new Lab({ name: `starling-bench-${process.pid}` })
  try {
    await lab.up()
    print('six hosts boot')
    await using hosts = await bootHosts(lab)
    const { starling, swarm } = await startContainers(hosts)
    await namesKnown({ starling, swarm })
    const { first, near, far } = hosts.swarm
    const bare = await endpointsOf(hosts.swarm)
    const copy = await buildOverlay({ first: first.host, near: near.host, far: far.host })
    print(`traffic, ${repetitions.rounds} rounds in turns`)
    const figures: Figure[] = []
    for (const { to, text } of paths) {
      const ways = [
        { from: swarm.first, to: swarm[to] },
        { from: copy.first[4], to: copy[to][4] },
        { from: starling.first, to: starling[to] },
        { from: bare.first, to: bare[to] },
      ]
      for (const load of ['tcp', 'udp'] as const) {
        const [real = [], byHand = [], ours = [], native = []] = await packetTimesUs(
          load,
          ways,
          repetitions,
        )
        const what = `CPU time of 1,000 ${load.toUpperCase()} packets ${text}`
        const against = { what: 'Swarm', samples: real }
        figures.push(
          figure(`${what}, overlay by hand`, 'ms', byHand, { against, goal }),
          figure(`${what}, starling`, 'ms', ours, { against }),
          figure(`${what}, host to host`, 'ms', native, { against }),
        )
      }
    }
    return { figures, notes: ['IPv4 only; starling runs without its fast path'] }
  } finally {
    await lab.down()
  }
}
