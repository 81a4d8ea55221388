/** Times `up -d` for twenty services, with `starling compose` and with plain Compose on a host without starling. */

import { installRuntimes } from '../setup/runtimes.ts'
import { Lab } from '../simulations/lab/lab.ts'
import { median } from '../simulations/statistics.ts'
import { DockerHost, makePackageAndImage } from '../test/runtimes/docker-host.ts'
import { type Benchmark, type Figure, figure } from './benchmark.ts'

const services = Array.from(
  { length: 20 },
  (_, at) => `  s${at}: { image: stand-in, command: sleep inf }\n`,
)
const hostKinds = [
  ['Docker 20.10', 'Docker 20.10'],
  ['Docker 28 behind ufw', 'ufw'],
] as const

export const compose: Benchmark = async ({ quick, print }) => {
  const lacking = await installRuntimes()
  if (lacking !== undefined) return { figures: [], notes: [lacking] }
  const lab = new Lab({ name: `starling-bench-${process.pid}` })
  try {
    await lab.up()
    const files = await makePackageAndImage(lab)
    const figures: Figure[] = []
    for (const [name, kind] of hostKinds) {
      await using hosts = new AsyncDisposableStack()
      const boot = async () => {
        const host = hosts.adopt(
          await DockerHost.createOn(await lab.addHost(), files, kind),
          (each) => each.remove(),
        )
        await host.write('/root/compose.yaml', `services:\n${services.join('')}`)
        await host.boot()
        await host.sh('docker import stand-in.tar stand-in')
        return host
      }
      const plain = await boot()
      const ours = await boot()
      await ours.sh('apt install ./starling_*.deb; starling up --open-firewall --dns-resolver none')
      for (const isolate of ['off', 'declared']) {
        print(`${name}, isolate ${isolate}`)
        await ours.sh(`starling set isolate=${isolate}`)
        const times = { docker: [] as number[], starling: [] as number[] }
        for (let round = 0; round < (quick ? 1 : 3); round += 1) {
          times.docker.push(await timeUp(plain, 'docker'))
          times.starling.push(await timeUp(ours, 'starling'))
        }
        figures.push(
          figure(`${name}, isolate ${isolate}`, 'ms', times.starling, {
            against: { what: 'docker compose', samples: times.docker },
            goal: { medianMax: Math.round(1.3 * median(times.docker)) },
          }),
        )
      }
    }
    return { figures, notes: [] }
  } finally {
    await lab.down()
  }
}

async function timeUp(host: DockerHost, program: string): Promise<number> {
  const startedAt = performance.now()
  await host.sh(`${program} compose up -d`)
  const elapsedMs = performance.now() - startedAt
  await host.sh(
    `test $(docker ps -q | wc -l) = ${services.length}; ${program} compose down -v -t 0`,
  )
  return elapsedMs
}
