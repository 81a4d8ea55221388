/** Measures how much later dockerd is ready on a host whose agent runs in the container that `starling up` makes. */

import { installRuntimes } from '../setup/runtimes.ts'
import { Lab } from '../simulations/lab/lab.ts'
import { median } from '../simulations/statistics.ts'
import { projectRoot } from '../test/project-root.ts'
import type { DockerHost } from '../test/runtimes/docker-host.ts'
import { bootWithImages, up, upBehindFirewall } from '../test/runtimes/image-host.ts'
import { saveImages, webImage } from '../test/runtimes/images.ts'
import { type Benchmark, type Figure, figure } from './benchmark.ts'

const hostKinds = [
  ['Docker 20.10', 'Docker 20.10'],
  ['Docker 28 behind ufw', 'ufw'],
] as const
const occasions = ['boot', 'restart'] as const

export const dockerStart: Benchmark = async ({ quick, print }) => {
  const lacking = await installRuntimes()
  if (lacking !== undefined) return { figures: [], notes: [lacking] }
  const rounds = quick ? 1 : 5
  const lab = new Lab({ name: `starling-bench-${process.pid}` })
  try {
    await lab.up()
    const images = await saveImages(lab, { starling: projectRoot })
    const figures: Figure[] = []
    for (const [name, kind] of hostKinds) {
      print(name)
      const host = await bootWithImages(await lab.addHost(), [images], kind)
      await using _host = { [Symbol.asyncDispose]: () => host.remove() }
      await host.sh('docker network create plain')
      const without = await measure(host, 'plain', rounds)
      await host.sh('docker network rm plain')
      await upBehindFirewall(host, `${up} --isolate --dns-resolver none`)
      const ours = await measure(host, 'starling', rounds)
      for (const occasion of occasions)
        figures.push(
          figure(`${name}, ${occasion}`, 'ms', ours[occasion], {
            against: { what: 'without starling', samples: without[occasion] },
            goal: { medianMax: Math.round(median(without[occasion])) + 3_000 },
          }),
        )
    }
    return { figures, notes: [] }
  } finally {
    await lab.down()
  }
}

/** Three containers on `network` have a restart policy. dockerd is ready only once it has started them. */
async function measure(
  host: DockerHost,
  network: string,
  rounds: number,
): Promise<Record<(typeof occasions)[number], number[]>> {
  const names = 'api db mail'
  await host.sh(`for name in ${names}; do
    docker run -d --name $name --restart always --network ${network} ${webImage}; done`)
  const times = { boot: [] as number[], restart: [] as number[] }
  const timestamp = async (name: string) =>
    Number(await host.sh(`systemctl show --value --property ${name}TimestampMonotonic docker`)) /
    1_000
  for (let round = 0; round < rounds; round++) {
    await host.boot()
    times.boot.push((await timestamp('ActiveEnter')) - (await timestamp('InactiveExit')))
    await host.sh('systemctl restart docker')
    times.restart.push((await timestamp('ActiveEnter')) - (await timestamp('ActiveExit')))
  }
  await host.sh(`for name in ${names}; do docker exec $name true; done; docker rm -f ${names}`)
  return times
}
