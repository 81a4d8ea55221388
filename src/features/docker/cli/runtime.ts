/** Detects Docker for `starling up`, and removes starling's network for `starling down`. */

import { existsSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { basename } from 'node:path'
import { readIdentity } from '../../../adapters/store/identity.ts'
import type { Change, Entry } from '../../../cli/changes/entry.ts'
import {
  type ContainerRuntime,
  defaultNetworkName,
  type InstalledAgent,
  isProgramInstalled,
  type RuntimeCleanupPlan,
  type RuntimeSetupPlan,
} from '../../../cli/runtime.ts'
import { formatShortList } from '../../../core/text/format-list.ts'
import type { ProblemInfo, StatusResponse } from '../../../wire/proto/starling.ts'
import { dnsServersFromStatus } from '../../offers.ts'
import {
  createDockerClient,
  type DockerClient,
  DockerEngineError,
  type DockerNetwork,
} from '../docker-client.ts'
import {
  daemonJsonPath,
  findDaemonWideDnsSettings,
  findRootlessDockerSocket,
  networkNameFilePath,
  rootlessDockerMessage,
} from '../dockerd.ts'
import type { DockerSettings } from '../feature.ts'
import { createDockerNetwork, ipamDriverName, isAsStarlingCreatesIt } from './network-command.ts'

export const runtime: ContainerRuntime<DockerSettings> = {
  name: 'Docker',
  planSetup,
  manualInstructions,
  annotateProblem,
  findLeftovers,
  planNetworkRemoval,
}

type Config = InstalledAgent<DockerSettings>['config']

const dockerHostOf = ({ dockerSocket }: Config): string =>
  process.env.DOCKER_HOST || `unix://${dockerSocket ?? '/run/docker.sock'}`

async function planSetup(config: Config): Promise<RuntimeSetupPlan | false> {
  const host = dockerHostOf(config)
  const refusal = { skipped: `${rootlessDockerMessage.cause}; ${rootlessDockerMessage.fix}` }
  // Detect rootless Docker by searching for its socket. DOCKER_HOST normally points there, but sudo removes that
  // variable.
  const rootlessRefusal = (await findRootlessDockerSocket()) !== undefined && refusal
  // Do not query Docker's socket if only podman is installed. Podman can answer on that socket, but does not support
  // IPAM drivers.
  if (isProgramInstalled('podman') && !isProgramInstalled('dockerd')) return rootlessRefusal
  try {
    const engine = createDockerClient(host)
    if ((await engine.info()).isRootless) return refusal
    const networks = await engine.networks()
    if (!config.dockerPlugin) return { skipped: 'the setting dockerPlugin is off' }
    // Reuse an existing network's name, because Docker allows only one network per bridge.
    const own = networks.find((each) => each.ipamDriver === ipamDriverName)
    const name = own?.name ?? defaultNetworkName
    const isUsual = process.env.DOCKER_HOST || host === 'unix:///run/docker.sock'
    return {
      command: ['docker', 'network', name, ...(isUsual ? [] : ['--docker-host', host])],
      run: (output) =>
        createDockerNetwork(name, {
          socket: config.socket,
          features: [],
          output,
          dockerHost: host,
        }),
      area: 'networks',
      entries:
        !own || isAsStarlingCreatesIt(own)
          ? [entryFor(host, { name, ipamDriver: ipamDriverName })]
          : [],
    }
  } catch (thrown) {
    if (!(thrown instanceof DockerEngineError)) throw thrown
    const skipped = 'dockerd does not answer; start it, and run starling up again'
    return rootlessRefusal || (isProgramInstalled('dockerd') && { skipped })
  }
}

/** Tells the operator to pass `--dns`, because an IPAM driver cannot configure a resolver in Docker. */
function manualInstructions(status: StatusResponse): string[] {
  const [address] = dnsServersFromStatus(status) ?? []
  if (!address) return []
  return [
    `Docker's containers find each other by name with --dns ${address}.`,
    'For a Compose file, use starling compose: see docs/guides/docker.md.',
  ]
}

/**
 * Rewrites a problem report to refer to a Docker network by name rather than by id. Keeps the id if Docker does not
 * respond within a second.
 */
async function annotateProblem(problem: ProblemInfo): Promise<ProblemInfo> {
  const id = /^docker network rm (\w+)/.exec(problem.mend)?.[1]
  if (!id) return problem
  const name = await fetchNetworkName(id).catch(() => id)
  const message = `${problem.message} (Docker network ${name})`
  return { ...problem, message, mend: problem.mend.replace(id, name) }
}

async function fetchNetworkName(id: string): Promise<string> {
  const host = process.env.DOCKER_HOST || 'unix:///var/run/docker.sock'
  return await createDockerClient(host, 1_000).networkNameOf(id)
}

async function findLeftovers({
  config,
  isMainAgent,
  status,
}: InstalledAgent<DockerSettings>): Promise<RuntimeCleanupPlan> {
  const host = dockerHostOf(config)
  const engine = createDockerClient(host)
  const networks =
    isMainAgent || config.dockerPlugin
      ? (await listNetworks(engine, config)).filter((each) => each.ipamDriver === driverOf(config))
      : []
  const names = networks.map(({ name }) => name)
  const attached = await Promise.all(names.map(engine.attachedContainers))
  const others = networks.flatMap((each) => (isAsStarlingCreatesIt(each) ? [] : each.name))
  const stoppedIds = await Promise.all(names.map(engine.stoppedContainerIds))
  const stopped = await Promise.all(stoppedIds.flat().map(engine.inspectContainer))
  const keys = await findDaemonWideDnsSettings(status?.claims.map(({ gateway }) => gateway) ?? [])
  return {
    attachedContainers: attached.flat().map(({ name }) => name),
    obstacle:
      (keys !== undefined &&
        `Docker's containers would lose their resolver: remove ${keys} from ${daemonJsonPath}, and restart Docker`) ||
      // Without its IPAM driver, Docker would wait 15 s for each address, and at each start.
      (others.length > 0 &&
        `a network that you have made needs starling's driver: run docker network rm ${others.join(' ')}`),
    networks: networks.filter(isAsStarlingCreatesIt).map((each) => entryFor(host, each)),
    async findPlugins(steps) {
      const list = formatShortList(stopped.map((each) => each.name))
      if (list)
        steps.print('warning', `stopped containers cannot start without that network: ${list}`)
      const nameFile = networkNameFilePath(config.stateDir)
      if (networks.length > 0 || !existsSync(nameFile)) return []
      // Only an identity shows that an agent has written to this directory.
      if (!(await readIdentity(config.stateDir).catch(() => undefined))) return []
      return [{ subject: 'Docker', action: ['remove', nameFile], run: () => rm(nameFile) }]
    },
  }
}

const entryFor = (
  socket: string,
  { name, ipamDriver: driver }: Pick<DockerNetwork, 'name' | 'ipamDriver'>,
): Entry => ({ kind: 'network', runtime: 'docker', socket, name, driver })

async function planNetworkRemoval(
  { socket, name, driver }: Entry<'network'>,
  config: Pick<Config, 'stateDir'>,
): Promise<Change | undefined> {
  const engine = createDockerClient(socket)
  const found = (await listNetworks(engine, config)).find((each) => each.name === name)
  if (found?.ipamDriver !== driver || !isAsStarlingCreatesIt(found)) return undefined
  const run = async () => {
    await engine.removeNetwork(name)
    await rm(networkNameFilePath(config.stateDir), { force: true })
  }
  return { subject: 'Docker', action: ['remove', `network ${name}`], run }
}

const driverOf = ({ dockerPlugin }: Config): string => basename(dockerPlugin ?? 'starling', '.sock')

async function listNetworks(
  engine: DockerClient,
  config: Pick<Config, 'stateDir'>,
): Promise<DockerNetwork[]> {
  try {
    return await engine.networks()
  } catch (thrown) {
    // Ignore a Docker error only if we never created a network, and so never wrote its name file. A network that we
    // left behind would make Docker recreate the bridge.
    if (!(thrown instanceof DockerEngineError) || existsSync(networkNameFilePath(config.stateDir)))
      throw thrown
    return []
  }
}
