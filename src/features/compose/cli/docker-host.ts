/** Reads the facts about this host's Docker that a plan depends on. */

import { readFile } from 'node:fs/promises'
import { homedir } from 'node:os'
import { join } from 'node:path'
import { CommandError } from '../../../cli/session.ts'
import { errorCodeOf } from '../../../ports/errors.ts'
import { asStrings, type JsonObject, parseObjectOrEmpty } from '../../../wire/files/foreign-json.ts'
import { parseResolvConf, resolvConfPath } from '../../../wire/files/resolv-conf.ts'
import { ipamDriverName } from '../../docker/cli/network-command.ts'
import { createDockerClient, type DockerClient } from '../../docker/docker-client.ts'
import { daemonJsonPath } from '../../docker/dockerd.ts'
import { composeLabelKey } from '../../docker/workload.ts'
import { isChosenName } from '../core/names-in-docker.ts'
import type { HostFacts } from '../core/plan/networks.ts'
import {
  composeLabelOf,
  type ListedContainer,
  listContainers,
  listedDeclarationOf,
} from '../list-containers.ts'

export interface DockerFacts
  extends Omit<HostFacts, 'node' | 'gateways' | 'pools' | 'internalNetworks'> {
  readonly dockerSocket: string
  /** The project's containers. */
  readonly containers: readonly ListedContainer[]
  /** The keys of the project's volumes that Docker has here. */
  readonly volumes: readonly string[]
  /** The other containers on starling's network. */
  readonly neighbours: readonly ListedContainer[]
}

interface ListedNetwork {
  readonly Name: string
  readonly Driver: string
  readonly Internal: boolean
  readonly EnableIPv6: boolean
  readonly IPAM: {
    readonly Driver: string
    readonly Config: readonly { readonly Gateway?: string }[] | null
  }
  readonly Options: Readonly<Record<string, string>> | null
}

/** Refuses a context, because Compose would then talk to another dockerd than the agent does. */
export async function findDockerSocket(): Promise<string> {
  const { DOCKER_HOST, DOCKER_CONTEXT, DOCKER_CONFIG = join(homedir(), '.docker') } = process.env
  const { currentContext } = parseObjectOrEmpty(
    await readOrEmpty(join(DOCKER_CONFIG, 'config.json')),
  )
  const context = DOCKER_CONTEXT || currentContext || 'default'
  if (DOCKER_HOST ? !DOCKER_HOST.startsWith('unix://') : context !== 'default')
    throw new CommandError(
      'usage',
      `docker is set to ${DOCKER_HOST || `the context ${context}`}: run starling compose on that host, or set DOCKER_HOST=${defaultHost}`,
    )
  return (DOCKER_HOST || defaultHost).slice('unix://'.length)
}

export async function readDockerFacts(project: string): Promise<DockerFacts> {
  const dockerSocket = await findDockerSocket()
  const engine = createDockerClient(`unix://${dockerSocket}`)
  const daemon = parseObjectOrEmpty(await readOrEmpty(daemonJsonPath))
  const [networks, containers, volumes, resolver, dockerVersion] = await Promise.all([
    engine.call('GET', '/networks') as Promise<ListedNetwork[]>,
    listContainers(engine),
    listVolumeKeys(engine, project),
    readDefaultResolver(daemon),
    engine.version(),
  ])
  const network = networks.find(({ IPAM }) => IPAM.Driver === ipamDriverName)?.Name
  if (!network)
    throw new CommandError(
      'compose-refused',
      "Docker lacks starling's network: run starling docker network starling",
    )
  const isOurs = (each: ListedContainer) => composeLabelOf(each, 'project') === project
  // The project's own members count, or a neighbour's leaving would recreate them.
  const keepsItsNetworks = (each: ListedContainer): boolean =>
    isOurs(each) === (listedDeclarationOf(each) !== undefined)
  const neighbours = containers.filter(
    (each) => !isOurs(each) && networksOf(each).includes(network),
  )
  return {
    network,
    resolver,
    dockerSocket,
    containers: containers.filter(isOurs),
    volumes,
    neighbours,
    dockerVersion,
    hostGateways:
      asStrings(daemon['host-gateway-ips'] ?? [daemon['host-gateway-ip']]) ??
      networks
        .find(({ Name }) => Name === 'bridge')
        ?.IPAM.Config?.flatMap(({ Gateway }) => Gateway ?? []) ??
      [],
    dockerNetworks: new Map(
      networks.map(({ Name, Driver, Internal, EnableIPv6, Options }) => [
        Name,
        {
          name: Name,
          driver: Driver,
          internal: Internal,
          enable_ipv6: EnableIPv6,
          driver_opts: Options ?? {},
        },
      ]),
    ),
    foreignNames: neighbours.flatMap(chosenNamesOf),
    sharedNetworks: containers.filter(keepsItsNetworks).flatMap(networksOf),
  }
}

async function listVolumeKeys(engine: DockerClient, project: string): Promise<string[]> {
  const filters = JSON.stringify({ label: [`${composeLabelKey('project')}=${project}`] })
  const { Volumes } = (await engine.call(
    'GET',
    `/volumes?${new URLSearchParams({ filters })}`,
  )) as {
    Volumes?: readonly Pick<ListedContainer, 'Labels'>[] | null
  }
  return (Volumes ?? []).flatMap((volume) => composeLabelOf(volume, 'volume') ?? [])
}

const defaultHost = 'unix:///var/run/docker.sock'

const readOrEmpty = (path: string): Promise<string> =>
  readFile(path, 'utf8').catch((thrown) => {
    const code = errorCodeOf(thrown)
    if (code === 'ENOENT' || code === 'ENOTDIR') return ''
    throw new CommandError('unreadable', `cannot read ${path} (${code}): let this user read it`)
  })

const networksOf = ({ NetworkSettings }: ListedContainer): string[] =>
  Object.keys(NetworkSettings.Networks ?? {})

/** Docker answers a member's host name, and another container's service. Generated names collide with nothing. */
export function chosenNamesOf(container: ListedContainer): string[] {
  const declaration = listedDeclarationOf(container)
  const alias = declaration ? declaration.hostname : composeLabelOf(container, 'service')
  const names = container.Names.map((name) => name.slice(1)).concat(alias ?? [])
  return names.filter((name) => isChosenName(name, composeLabelOf(container, 'project')))
}

async function readDefaultResolver(daemon: JsonObject): Promise<HostFacts['resolver']> {
  const { search, options } = parseResolvConf(await readOrEmpty(resolvConfPath))
  return {
    dns: asStrings(daemon.dns) ?? [],
    dns_search: asStrings(daemon['dns-search']) ?? search,
    dns_opt: asStrings(daemon['dns-opts']) ?? options,
  }
}
