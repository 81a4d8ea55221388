/** Compares drawn projects on two hosts with plain Compose on one. `SEED=100 CASES=50` draws others. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Random } from '../../../../simulations/sim/random.ts'
import { withLab } from '../../../e2e/lab.ts'
import type { DockerHost } from '../../../runtimes/docker-host.ts'
import { randomSeed } from '../../../seed.ts'
import { compareWithCompose } from './comparison.ts'
import { drawProjects, lanNames, type PlacedProject } from './draw-projects.ts'
import { bootSites, drawExternalNetworks } from './drawn-site.ts'
import { ComposeLab } from './hosts.ts'

const cases = Number(process.env.CASES ?? 3)

async function startOnOneHost(host: DockerHost, projects: readonly PlacedProject[]): Promise<void> {
  for (const { name, hosts } of projects) {
    const scales = Object.entries(hosts).flatMap(([service, all]) =>
      all.length > 1 ? `--scale ${service}=2` : [],
    )
    await host.sh(`cd ${name}; docker compose up -d ${scales.join(' ')}`)
  }
}

async function startShare(
  host: DockerHost,
  index: number,
  projects: readonly PlacedProject[],
): Promise<void> {
  for (const { name, hosts } of projects) {
    const services = Object.keys(hosts).filter((service) => hosts[service]?.includes(index))
    if (services.length > 0)
      await host.sh(`cd ${name}; starling compose up -d --yes ${services.join(' ')}`)
  }
}

test('drawn projects behave as on one host', (t) =>
  withLab('spread-drawn', async (lab) => {
    await using site = await ComposeLab.create(lab, lanNames)
    const sites = await bootSites(site)
    const { reference, cluster } = sites
    for (let seed = randomSeed; seed < randomSeed + cases; seed += 1)
      await t.test(`SEED=${seed}`, async (t) => {
        const random = new Random(seed)
        const projects = drawProjects(random)
        await drawExternalNetworks(sites, projects, random)
        for (const host of [reference, ...cluster])
          for (const { name, file } of projects)
            await host.write(`/root/${name}/compose.yaml`, JSON.stringify(file, null, 1))
        const down = (command: string) =>
          projects.map(({ name }) => `(cd ${name}; ${command} compose down -v -t 0)`).join('\n')
        t.after(() =>
          Promise.all([
            reference.sh(down('docker')),
            ...cluster.map((host) => host.sh(down('starling'))),
          ]),
        )
        await Promise.all([
          startOnOneHost(reference, projects),
          ...cluster.map((host, at) => startShare(host, at, projects)),
        ])
        const { compared, differences, known } = await compareWithCompose(sites, { projects })
        t.diagnostic(`${compared} probes, ${known.length} known differences`)
        const files = projects.map((each) => JSON.stringify(each))
        assert.ok(differences.length === 0, [...differences, ...files].join('\n'))
      })
  }))
