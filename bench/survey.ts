/** Measures `starling status --cluster` on one real agent, whose played neighbours bring it the reports of all other nodes. */

import { labEnvironment } from '../simulations/lab/agent-host.ts'
import { monotonicNow } from '../simulations/lab/observer.ts'
import { run } from '../simulations/lab/programs.ts'
import { type Benchmark, figure } from './benchmark.ts'
import { noObserver, withCluster } from './cluster.ts'
import { CrowdNodes } from './crowd-nodes.ts'
import { enlist, startPlayers, wellOff } from './crowd-players.ts'

export const survey: Benchmark = async ({ quick, program }) => {
  const nodes = new CrowdNodes({ size: quick ? 64 : 1_024 })
  const samples = await withCluster(2, async ({ hosts }) => {
    const [host] = hosts
    if (!host) throw new Error('the cluster has two hosts')
    await using _players = await startPlayers(hosts, nodes, 3)
    await host.startAgent(await enlist(host, nodes), program)
    await wellOff(host)
    const taken: number[] = []
    while (taken.length < (quick ? 1 : 9)) {
      const askedAt = monotonicNow()
      // The command fails unless every node has answered.
      await run([program, 'status', '--cluster', '--socket', host.socket], {
        env: labEnvironment,
      })
      taken.push(monotonicNow() - askedAt)
    }
    return taken
  })
  if (!samples) return { figures: [], notes: [noObserver] }
  const what = `starling status --cluster among ${nodes.shape.size} nodes`
  return { figures: [figure(what, 'ms', samples, { goal: { medianMax: 1_000 } })], notes: [] }
}
