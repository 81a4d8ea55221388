/** Measures how long a cluster of containers takes from `docker start` until every kernel is complete. */

import type { ComposeCluster } from '../simulations/chaos/cluster.ts'
import { waitUntilSettled } from '../simulations/chaos/settle.ts'
import { hasCCompiler } from '../simulations/lab/compiler.ts'
import type { DockerCli } from '../simulations/lab/docker.ts'
import { Dockerd } from '../simulations/lab/dockerd.ts'
import { monotonicNow, RouteObserver } from '../simulations/lab/observer.ts'
import { until } from '../simulations/lab/poll.ts'
import { type Benchmark, type Figure, figure } from './benchmark.ts'
import { noObserver, owned } from './cluster.ts'
import { lackingDocker, withImage } from './container.ts'

const patienceMs = 180_000
const pollMs = 500

export const containers: Benchmark = async ({ quick, print }) => {
  const lacking = (await lackingDocker()) ?? (hasCCompiler() ? undefined : noObserver)
  if (lacking !== undefined) return { figures: [], notes: [lacking] }
  const daemon = await Dockerd.startIsolated('starling-bench')
  try {
    return await withImage(daemon.docker, async (cluster) => {
      const figures: Figure[] = []
      for (const hosts of quick ? [2, 3] : [4, 8, 16, 32]) {
        print(`${hosts} containers in a dockerd of our own`)
        figures.push(...(await startAtOnce(daemon.docker, cluster, hosts)))
        await cluster.down()
      }
      return {
        figures,
        notes: ['docker start takes one container after the other; the hosts share the two cores'],
      }
    })
  } finally {
    await daemon.remove()
  }
}

async function startAtOnce(
  docker: DockerCli,
  cluster: ComposeCluster,
  hosts: number,
): Promise<Figure[]> {
  await cluster.compose('up', '--no-start', '--no-build', '--scale', `host=${hosts}`)
  const ids = (await cluster.hosts()).map(({ id }) => id)
  const fromMs = monotonicNow()
  await docker.run('start', ...ids)
  const startedMs = monotonicNow() - fromMs
  const pids = await Promise.all((await cluster.hosts()).map((host) => host.pid()))
  const observer = await RouteObserver.start(pids.map((pid) => `/proc/${pid}/ns/net`))
  let changedMs = startedMs
  const stop = observer.listen(({ protocol, at }) => {
    if (protocol === owned) changedMs = at - fromMs
  })
  try {
    const check = () => isComplete(cluster, hosts)
    await until(`${hosts} containers have all routes`, check, patienceMs, { pauseMs: pollMs })
    const completeMs = changedMs
    await waitUntilSettled(await cluster.hosts())
    return [
      figure(`docker start of ${hosts}`, 'ms', [startedMs]),
      figure(`${hosts}: from its begin to the last route in the last kernel`, 'ms', [completeMs]),
    ]
  } finally {
    stop()
    await observer.stop()
  }
}

async function isComplete(cluster: ComposeCluster, hosts: number): Promise<boolean> {
  for (const host of await cluster.hosts()) {
    if ((await host.routes()).length !== hosts - 1) return false
  }
  return true
}
