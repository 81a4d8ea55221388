/** Measures containers: the size of the image, and the time from start to the first route. */

import { ComposeCluster } from '../simulations/chaos/compose-cluster.ts'
import type { ComposeHost } from '../simulations/chaos/compose-host.ts'
import { buildImage } from '../simulations/chaos/image.ts'
import { waitUntilSettled } from '../simulations/chaos/settle.ts'
import { hasCCompiler } from '../simulations/lab/compiler.ts'
import type { DockerCli } from '../simulations/lab/docker.ts'
import { Dockerd, requireDocker } from '../simulations/lab/dockerd.ts'
import { monotonicNow, RouteObserver } from '../simulations/lab/observer.ts'
import { runAllowingFailure } from '../simulations/lab/programs.ts'
import { type Benchmark, figure, type Report } from './benchmark.ts'
import { noObserver, owned } from './cluster.ts'

const name = 'starling-bench'
const image = `${name}:latest`
const patienceMs = 60_000

export const container: Benchmark = async ({ quick, print }) => {
  const lacking = (await lackingDocker()) ?? (hasCCompiler() ? undefined : noObserver)
  if (lacking !== undefined) return { figures: [], notes: [lacking] }
  const hosts = quick ? 2 : 3
  const rounds = quick ? 1 : 9
  const daemon = await Dockerd.startIsolated(name)
  try {
    print(`${hosts} containers in a dockerd of our own, ${rounds} starts of each kind`)
    return await withImage(daemon.docker, (cluster) =>
      measure({ docker: daemon.docker, cluster, hosts, rounds }),
    )
  } finally {
    await daemon.remove()
  }
}

/** Explains what is missing, or returns undefined. */
async function lackingDocker(): Promise<string | undefined> {
  try {
    await requireDocker()
    return undefined
  } catch (error) {
    if (error instanceof Error) return error.message
    throw error
  }
}

/** Provides a cluster from docker-compose.yml and removes it afterwards. */
async function withImage<T>(
  docker: DockerCli,
  use: (cluster: ComposeCluster) => Promise<T>,
): Promise<T> {
  const cluster = new ComposeCluster({ docker, project: name, image })
  await buildImage(docker, image)
  try {
    return await use(cluster)
  } finally {
    await cluster.down()
    await docker.runAllowingFailure(['image', 'rm', image])
  }
}

interface Stage {
  readonly docker: DockerCli
  readonly cluster: ComposeCluster
  readonly hosts: number
  readonly rounds: number
}

async function measure({ docker, cluster, hosts, rounds }: Stage): Promise<Report> {
  const bytes = Number(await docker.run('image', 'inspect', image, '--format', '{{.Size}}'))
  await cluster.scale(hosts)
  await waitUntilSettled(await cluster.hosts())
  const stored: number[] = []
  const fresh: number[] = []
  for (let round = 0; round < rounds; round += 1) {
    const [host] = await cluster.hosts()
    if (!host) throw new Error('a cluster has at least one host')
    await docker.run('stop', host.id)
    stored.push(await untilFirstRoute(docker, host))
    await waitUntilSettled(await cluster.hosts())
    // The next container has neither its key nor its claim.
    await docker.run('exec', host.id, 'starling', 'leave')
    await cluster.remove(host)
    await cluster.compose('up', '--no-start', '--no-build', '--scale', `host=${hosts}`)
    fresh.push(await untilFirstRoute(docker, await ended(cluster)))
    await waitUntilSettled(await cluster.hosts())
  }
  return {
    figures: [
      figure('image', 'MB', [bytes / 1e6], { goal: { medianMax: 200 } }),
      figure('docker start to first route, stored claim', 'ms', stored, {
        goal: { medianMax: 2_000 },
      }),
      figure('docker start to first route, no state', 'ms', fresh),
    ],
    notes: [`one of ${hosts} hosts of docker-compose.yml; the others run`],
  }
}

async function ended(cluster: ComposeCluster): Promise<ComposeHost> {
  for (const host of await cluster.hosts()) if ((await host.pid()) === 0) return host
  throw new Error('every host runs')
}

/** Returns the ms from `docker start` to the first route to another host. */
async function untilFirstRoute(docker: DockerCli, host: ComposeHost): Promise<number> {
  const startedAt = monotonicNow()
  await docker.run('start', host.id)
  const namespace = `/proc/${await host.pid()}/ns/net`
  const observer = await RouteObserver.start([namespace])
  try {
    return (await firstRoute(observer, namespace)) - startedAt
  } finally {
    await observer.stop()
  }
}

function firstRoute(observer: RouteObserver, namespace: string): Promise<number> {
  return new Promise((resolve, reject) => {
    const patience = setTimeout(
      () => end(() => reject(new Error(`no route within ${patienceMs} ms of a container's start`))),
      patienceMs,
    )
    const stop = observer.listen(({ type, protocol, at }) => {
      if (type === 'added' && protocol === owned) end(() => resolve(at))
    })
    const end = (how: () => void) => {
      clearTimeout(patience)
      stop()
      how()
    }
    // A route that appeared before the monitor started causes no notification. The measured time is then too long.
    runAllowingFailure([
      'nsenter',
      `--net=${namespace}`,
      'ip',
      'route',
      'show',
      'proto',
      `${owned}`,
    ]).then(
      ({ stdout }) => stdout !== '' && end(() => resolve(monotonicNow())),
      (error: unknown) => end(() => reject(error)),
    )
  })
}
