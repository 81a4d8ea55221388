/**
 * Takes drawn projects through drawn steps, and compares each step with plain Compose on one host.
 * `SEED=100 CASES=30` draws others. The first seed also decides which host has which version of Compose.
 */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Random } from '../../../../simulations/sim/random.ts'
import { withLab } from '../../../e2e/lab.ts'
import { randomSeed } from '../../../seed.ts'
import { type Container, compareWithCompose, type Sites } from './comparison.ts'
import { drawProjects, lanNames } from './draw-projects.ts'
import { takeDrawnStep } from './draw-steps.ts'
import { bootSites, drawExternalNetworks } from './drawn-site.ts'
import { ComposeLab } from './hosts.ts'
import { RunningProject } from './running-project.ts'

const cases = Number(process.env.CASES ?? 1)
const stepCount = 10
/** Each step looks up all services, and so many of the other names. */
const otherNameCount = 6

/** Returns the containers that have another address than their service and number had before on their host. */
function findMoved(spread: readonly Container[], earlier: Map<string, string>): string[] {
  return spread.flatMap(({ host, service, number, addresses }) => {
    const key = `${service} ${number} on ${host.host.name}`
    const address = addresses.get('starling')
    if (!address) return []
    const before = earlier.get(key) ?? address
    earlier.set(key, address)
    return before === address ? [] : `${key} has ${address}, but had ${before}`
  })
}

async function runSequence(sites: Sites, random: Random, log: string[]): Promise<string> {
  const drawn = drawProjects(random)
  await drawExternalNetworks(sites, drawn, random)
  const projects = drawn.map((each) => new RunningProject(each, { sites, random, log }))
  const services = projects.flatMap((each) => Object.keys(each.services))
  for (const project of projects) {
    log.push(project.description)
    await project.writeFiles()
    await project.runOnBoth('up -d', Object.keys(project.services))
  }
  const withMac = projects.flatMap(({ name, services: all }) =>
    Object.keys(all).flatMap((service) => (all[service]?.mac_address ? `${name}/${service}` : [])),
  )
  // Docker 20.10 fixes only the MAC address of the primary network, as `up` warns.
  const isRecognizable = ({ host, service, primaryNetwork }: Container) =>
    host !== sites.cluster[0] || primaryNetwork === 'starling' || !withMac.includes(service)
  const addresses = new Map<string, string>()
  const taken = []
  let probes = 0
  for (let step = 0; step <= stepCount; step += 1) {
    if (step > 0) taken.push(await takeDrawnStep(sites, projects, random))
    await Promise.all(sites.cluster.map((host) => host.sh('starling status --wait')))
    const sampling = random.fork()
    const { compared, differences, spread } = await compareWithCompose(sites, {
      names: (all) => [
        ...new Set([...services, 'later', ...sampling.sample(all.toSorted(), otherNameCount)]),
      ],
      projects: projects.map(({ name, services }) => ({ name, file: { services } })),
      marker: `step${step}`,
    })
    probes += compared
    const faults = [...differences, ...findMoved(spread.filter(isRecognizable), addresses)]
    assert.ok(faults.length === 0, faults.join('\n'))
  }
  return `${probes} probes after: ${taken.join(', ')}`
}

const removeAll = (forget: string): string => `
  docker ps -aq | xargs -r docker rm -fv; docker volume ls -q | xargs -r docker volume rm
  docker network prune -f --filter label=com.docker.compose.project
  for project in shop blog; do rm -rf $project /srv/$project /srv/lost; ${forget} done`

test('drawn sequences behave as on one host', (t) =>
  withLab(`spread-steps-${randomSeed}`, async (lab) => {
    await using site = await ComposeLab.create(lab, lanNames)
    const sites = await bootSites(site)
    for (let seed = randomSeed; seed < randomSeed + cases; seed += 1)
      await t.test(`SEED=${seed}`, async (t) => {
        const log: string[] = []
        try {
          t.diagnostic(await runSequence(sites, new Random(seed), log))
        } catch (cause) {
          // The runner prints errors only after the last sequence.
          console.error([...log, String(cause)].join('\n'))
          throw cause
        } finally {
          await Promise.all([
            sites.reference.sh(removeAll('')),
            ...sites.cluster.map((host) =>
              host.sh(removeAll('starling compose -p $project forget;')),
            ),
          ])
        }
      })
  }))
