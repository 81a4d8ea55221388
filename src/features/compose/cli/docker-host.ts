/** Reads the facts about a host's Docker that a plan depends on. */

import { CommandError } from '../../../cli/session.ts'
import { ipamDriverName } from '../../docker/cli/network-command.ts'
import type { DockerClient } from '../../docker/docker-client.ts'
import { composeLabelKey } from '../../docker/workload.ts'
import { isChosenName } from '../core/names-in-docker.ts'
import type { HostFacts } from '../core/plan/networks.ts'
import {
  composeLabelOf,
  type ListedContainer,
  listContainers,
  listedDeclarationOf,
} from '../list-containers.ts'
import type { Host } from './host.ts'

export interface DockerFacts
  extends Omit<HostFacts, 'node' | 'gateways' | 'pools' | 'internalNetworks'> {
  /** The project's containers. */
  readonly containers: readonly ListedContainer[]
  /** The keys of the project's volumes that Docker has here. */
  readonly volumes: readonly string[]
  /** The other containers on starling's network. */
  readonly neighbours: readonly ListedContainer[]
  /** True if Swarm runs a stack of the project's name here. */
  readonly hasSwarmTasks: boolean
}

export const stackLabel = 'com.docker.stack.namespace'

interface ListedNetwork {
  readonly Name: string
  readonly Driver: string
  readonly Internal: boolean
  readonly Attachable: boolean
  readonly EnableIPv6: boolean
  readonly IPAM: {
    readonly Driver: string
    readonly Config: readonly { readonly Gateway?: string }[] | null
  }
  readonly Options: Readonly<Record<string, string>> | null
}

/** Returns undefined if Docker lacks starling's network. */
export async function readDockerFacts(
  host: Host,
  project: string,
): Promise<DockerFacts | undefined> {
  const { engine } = host
  const [networks, containers, volumes, { resolver, hostGateways, hasSnap }, dockerVersion] =
    await Promise.all([
      engine.call('GET', '/networks') as Promise<ListedNetwork[]>,
      listContainers(engine),
      listVolumeKeys(engine, project),
      host.readSettings(),
      engine.version(),
    ])
  // The snap's Compose cannot read our override, and its dockerd cannot mount our files.
  if (hasSnap && (await engine.info()).rootDirectory.startsWith('/var/snap/'))
    throw new CommandError(
      'compose-refused',
      `Docker on ${host.name} is a snap, which cannot read starling's files: install docker.io or docker-ce in its place`,
    )
  const network = networks.find(({ IPAM }) => IPAM.Driver === ipamDriverName)?.Name
  if (!network) return undefined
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
    containers: containers.filter(isOurs),
    volumes,
    neighbours,
    hasSwarmTasks: containers.some(
      ({ Labels, State }) => Labels?.[stackLabel] === project && State === 'running',
    ),
    dockerVersion,
    hostGateways:
      hostGateways ??
      networks
        .find(({ Name }) => Name === 'bridge')
        ?.IPAM.Config?.flatMap(({ Gateway }) => Gateway ?? []) ??
      [],
    dockerNetworks: new Map(
      networks.map(({ Name, Driver, Internal, Attachable, EnableIPv6, Options }) => [
        Name,
        {
          name: Name,
          driver: Driver,
          internal: Internal,
          attachable: Attachable,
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

const networksOf = ({ NetworkSettings }: ListedContainer): string[] =>
  Object.keys(NetworkSettings.Networks ?? {})

/** Docker answers a member's host name, and another container's service. Generated names collide with nothing. */
export function chosenNamesOf(container: ListedContainer): string[] {
  const declaration = listedDeclarationOf(container)
  const alias = declaration ? declaration.hostname : composeLabelOf(container, 'service')
  const names = container.Names.map((name) => name.slice(1)).concat(alias ?? [])
  return names.filter((name) => isChosenName(name, composeLabelOf(container, 'project')))
}
