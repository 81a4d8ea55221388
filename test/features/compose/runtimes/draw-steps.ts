/** Draws what an operator does to a running project, and does it on both sites. */

import type { Random } from '../../../../simulations/sim/random.ts'
import type { DockerHost } from '../../../runtimes/docker-host.ts'
import { eventually } from '../../../runtimes/machine.ts'
import type { Sites } from './comparison.ts'
import { aliases, type Keys } from './draw-projects.ts'
import { idle } from './operator.ts'
import type { RunningProject } from './running-project.ts'

interface Scene {
  readonly sites: Sites
  readonly random: Random
  readonly project: RunningProject
  readonly service: string
  readonly host: DockerHost
}

const isSingle = ({ project, service }: Scene): boolean => project.hosts[service]?.length === 1

/** These keys allow one container, on its present host. */
const has = ({ project, service }: Scene, keys: RegExp): boolean =>
  keys.test(JSON.stringify(project.services[service]))

/** Waits until the containers that ran before `disturb` run again. */
async function throughOutage(
  { project, host }: Scene,
  text: string,
  disturb: () => Promise<unknown>,
) {
  const list =
    'docker ps -q | sort | while read id; do docker exec $id pidof httpd > /dev/null && echo $id; done'
  const before = await host.sh('docker ps -q | sort')
  project.log.push(`${host.host.name}: ${text}`)
  await disturb()
  await eventually(host, list, new RegExp(`^${before}$`))
}

async function edit({ project, service, random }: Scene): Promise<void> {
  const keys = project.services[service] ?? {}
  const networks = { ...((keys.networks ?? { default: {} }) as Record<string, Keys>) }
  const [network = ''] = random.sample(
    project.networks.filter((each) => each !== 'quiet'),
    1,
  )
  if (!networks[network]) networks[network] = {}
  else if (Object.keys(networks).length > 1 && random.chance(0.6)) delete networks[network]
  else networks[network] = { ...networks[network], aliases: random.sample(aliases, 1) }
  keys.networks = networks
  project.log.push(`${service} gets the networks ${JSON.stringify(networks)}`)
  await project.writeFiles()
  await project.runOnBoth('up -d')
}

/** Follows the guide. An anonymous volume does not outlast its container, so the reference loses its own too. */
async function move({ project, service, sites }: Scene): Promise<void> {
  const [from = 0] = project.hosts[service] ?? []
  const [source, target] = from === 0 ? sites.cluster : sites.cluster.toReversed()
  if (!source || !target) return
  await project.runOnBoth('up -d')
  await Promise.all([
    project.runOn(source, `rm -sfv ${service}`),
    project.runOn(sites.reference, `rm -sfv ${service}`),
  ])
  await project.runOn(source, `forget ${service}`)
  project.hosts[service] = [1 - from]
  await project.runOn(target, `create ${service}`)
  const folders = [
    `/var/lib/docker/volumes/${project.name}_${service}/_data`,
    `/srv/${project.name}/${service}`,
  ]
  for (const folder of folders) {
    const markers = await source.sh(`[ ! -d ${folder} ] || ls ${folder} | xargs`)
    if (markers) await target.sh(`mkdir -p ${folder}; cd ${folder}; touch ${markers}`)
  }
  await project.runOnBoth('up -d')
}

const steps: Readonly<
  Record<string, { isPossible?(scene: Scene): boolean; take(scene: Scene): Promise<unknown> }>
> = {
  up: { take: ({ project }) => project.runOnBoth('up -d') },
  'up with a name': {
    take: ({ project, service }) => project.runOnBoth('up -d', project.withDependencies([service])),
  },
  stop: { take: ({ project, service }) => project.runOnBoth('stop', [service]) },
  restart: { take: ({ project, service }) => project.runOnBoth('restart', [service]) },
  recreate: {
    take: ({ project, service }) =>
      project.runOnBoth('up -d --no-deps --force-recreate', [service]),
  },
  scale: {
    isPossible: (scene) =>
      isSingle(scene) && !has(scene, /container_name|ports|_address|link_local/),
    take: ({ project, service, random }) =>
      project.runOnBoth(`up -d --no-deps --scale ${service}=${random.below(3)}`, [service]),
  },
  run: {
    isPossible: (scene) => !has(scene, /ipv4_address/),
    take: ({ project, service }) =>
      project.runOnBoth(
        'run --rm -T --no-deps',
        [service],
        "sh -c 'getent ahostsv4 db web && exit 7'",
      ),
  },
  edit: { take: edit },
  'add a service': {
    isPossible: ({ project }) => !project.services.later,
    async take({ project, service, random }) {
      const [network = ''] = Object.keys(project.services[service]?.networks ?? {}).filter(
        (each) => each !== 'quiet',
      )
      const networks = { [network || 'default']: {} }
      project.services.later = { image: 'stand-in', restart: 'unless-stopped', networks }
      project.hosts.later = [random.below(2)]
      await project.writeFiles()
      await project.runOnBoth('up -d', ['later'])
      await project.runOnBoth('up -d')
    },
  },
  // It runs for one comparison, because Docker starts such a container in any order after a reboot.
  'run beside a service': {
    isPossible: isSingle,
    async take({ project, service }) {
      await project.runOnBoth('up -d')
      project.services.beside = {
        image: 'stand-in',
        network_mode: `service:${service}`,
        command: idle,
      }
      project.hosts.beside = project.hosts[service] ?? []
      await project.writeFiles()
      await project.runOnBoth('up -d --no-deps', ['beside'])
    },
  },
  move: {
    isPossible: (scene) => isSingle(scene) && !has(scene, /quiet|gw_priority|interface_name/),
    take: move,
  },
  'restart the agent': {
    take: (scene) =>
      throughOutage(scene, 'restart the agent', () => scene.host.sh('systemctl restart starling')),
  },
  'restart dockerd': {
    take: (scene) =>
      throughOutage(scene, 'restart dockerd', () => scene.host.sh('systemctl restart docker')),
  },
  reboot: { take: (scene) => throughOutage(scene, 'reboot', () => scene.host.boot()) },
  'down and up': {
    async take({ project }) {
      await project.runOnBoth('down')
      await project.runOnBoth('up -d')
    },
  },
}

/** Returns the name of the step. */
export async function takeDrawnStep(
  sites: Sites,
  projects: readonly RunningProject[],
  random: Random,
): Promise<string> {
  for (const each of projects.filter(({ services }) => services.beside)) {
    await each.runOnBoth('down', ['beside'])
    delete each.services.beside
    await each.writeFiles()
  }
  const project = random.pick([...projects, ...projects.slice(0, 1)])
  const service = random.pick(Object.keys(project.services))
  const scene = { sites, random, project, service, host: random.pick(sites.cluster) }
  const [name, step] = random.pick(
    Object.entries(steps).filter(([, each]) => each.isPossible?.(scene) ?? true),
  )
  await step.take(scene)
  return name
}
