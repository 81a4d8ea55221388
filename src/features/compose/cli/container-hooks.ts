/** Completes each container that Compose creates, and declares it to the agent before Compose can start it. */

import { createHash, randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { fixedMacOf, networksLabelKey } from '../../../core/addresses/declared-networks.ts'
import { pickStarlingLabels } from '../../../core/addresses/workload.ts'
import { coalesceRuns } from '../../../ports/coalesce-runs.ts'
import type { DockerClient } from '../../docker/docker-client.ts'
import { composeLabelKey } from '../../docker/workload.ts'
import {
  type ContainerDefinition,
  completeDefinition,
  completeEndpoint,
  type Endpoint,
  mountTargetsIn,
  type NewContainer,
  withMountedFiles,
} from '../core/plan/container.ts'
import { mountedFilesOf, mountTargets } from '../core/plan/mounts.ts'
import type { Plan, PlannedMember } from '../core/plan/networks.ts'
import {
  composeLabelOf,
  type ListedContainer,
  listedDeclarationOf,
  mountedNamesOf,
  ownDeclarationOf,
} from '../list-containers.ts'
import { mountedFileName, mountedFilePrefix, servicePartOf } from '../mounted-files.ts'
import type { AssignComposeRequest, FormerMacInfo } from '../proto/starling.ts'
import type { DockerFacts } from './docker-host.ts'
import type { ProxyHooks } from './docker-proxy.ts'
import { type Replacements, successorName } from './replacements.ts'
import { type TravellingFile, withCopiesOf } from './travelling-files.ts'

/** The services, declarations and mounted files of a batch of containers. */
export type Declarations = Pick<AssignComposeRequest, 'add' | 'containers' | 'mounts'>

export interface ContainerHooksDeps {
  readonly plan: Plan
  readonly docker: Pick<DockerFacts, 'containers' | 'neighbours'>
  readonly engine: DockerClient
  /** The host's path of the agent's state directory. */
  readonly directory: string
  readonly overridePath: string
  /** The services that may have containers here. */
  readonly services: readonly string[]
  readonly formerMacs: readonly FormerMacInfo[]
  /** Undefined if the command starts no container. */
  readonly replacements: Replacements | undefined
  readonly files: ReadonlyMap<string, readonly TravellingFile[]>
  /** Returns the definition with what differs between a service's containers. */
  adapt(definition: ContainerDefinition): ContainerDefinition
  declare(declarations: Declarations): Promise<void>
}

export class ContainerHooks implements Pick<ProxyHooks, 'create' | 'connect'> {
  readonly #deps: ContainerHooksDeps
  readonly #byId = new Map<string, NewContainer>()
  readonly #undeclared: Declarations[] = []

  constructor(deps: ContainerHooksDeps) {
    this.#deps = deps
  }

  /** Declares the existing containers, in case the agent has lost its state. */
  existingDeclarations(): Omit<Declarations, 'add'> {
    const { plan, docker } = this.#deps
    const all = docker.containers.flatMap((container): Declarations[] => {
      const member = this.#memberOf(composeLabelOf(container, 'service'))
      const declaration = ownDeclarationOf(container)
      if (!member || !declaration || composeLabelOf(container, 'oneoff') !== 'False') return []
      const { Id: id, Names, Labels } = container
      const mac = fixedMacOf(declaration)
      const prefix = mountedFilePrefix(plan.project.name)
      const mounts = mountedFilesOf(plan, member, { id, mac }).flatMap((file) =>
        mountedNamesOf(container)
          .filter((name) => name.startsWith(prefix) && name.endsWith(`.${file.kind}`))
          .map((name) => name.slice(prefix.length, -file.kind.length - 1))
          .map((service) => ({ ...file, service, keep: true })),
      )
      // Docker's listing does not tell the operator's other labels from the image's.
      const labels = [`${networksLabelKey}=${Labels?.[networksLabelKey]}`]
      const declared = { id, name: Names[0]?.slice(1) ?? '', service: member.name, labels }
      const containers = mac ? [{ ...declared, mac, oneOff: false, keep: true }] : []
      return [{ add: [], containers, mounts }]
    })
    const { containers, mounts } = joinDeclarations(all)
    return { containers, mounts }
  }

  async create(
    url: URL,
    body: unknown,
    sendAsItIs: (body: unknown) => Promise<string | undefined>,
  ): Promise<void> {
    const { plan, services, replacements, adapt, files } = this.#deps
    const definition = adapt(this.#withoutOverridePath(body as ContainerDefinition))
    const [project, service = '', oneOff] = ['project', 'service', 'oneoff'].map((key) =>
      composeLabelOf(definition, key),
    )
    if (project === undefined) return void (await sendAsItIs(definition))
    if (project !== plan.project.name || (service !== '' && !services.includes(service)))
      throw new Error(
        `${service} of ${project} is not a service of this host: if the file has changed, run the command again`,
      )
    const writtenName = url.searchParams.get('name') ?? ''
    // Compose prefixes a replacement's name with the old container's id, and renames it later.
    const name = writtenName.replace(successorName, '$2')
    const old = await replacements?.findPredecessor(service, writtenName)
    const send = async (completed: ContainerDefinition) => {
      const id = await sendAsItIs(
        await withCopiesOf(files.get(service) ?? [], completed, this.#deps),
      )
      if (id && old) replacements?.add({ service, old: old.Id, next: id, name })
      return id
    }
    const member = definition.NetworkingConfig?.EndpointsConfig
      ? withHostname(this.#memberOf(service), definition.Hostname)
      : undefined
    const add = oneOff === 'False' ? [service] : []
    if (!member) {
      const id = await send(withMountedFiles(definition, this.#filesOfNetworkOwner(definition)))
      return id ? this.#declare(id, { add, containers: [], mounts: [] }) : undefined
    }
    const number = oneOff === 'False' ? composeLabelOf(definition, 'container-number') : undefined
    const hasEndpointMacs = !/^\/v1\.4[0-3]\//.test(url.pathname)
    const mac = this.#macOf(definition, { service, number, hasEndpointMacs, old })
    const owner = [
      servicePartOf(project, service),
      number ?? 'run',
      randomBytes(4).toString('hex'),
    ].join('.')
    const filesOf = (id: string) =>
      mountedFilesOf(plan, member, { id, mac })
        .filter(({ kind }) => !mountTargetsIn(definition).includes(mountTargets[kind]))
        .map((file) => ({ ...file, service: owner, keep: false }))
    const container: NewContainer = {
      member,
      mac,
      name,
      isOneOff: number === undefined,
      hasEndpointMacs,
      files: filesOf('').map((file) => ({
        ...file,
        path: join(this.#deps.directory, mountedFileName({ ...file, project })),
      })),
    }
    const completed = completeDefinition(plan, container, definition)
    const id = await send(completed)
    if (!id) return
    this.#byId.set(id, container)
    const labels = pickStarlingLabels(Object.entries(completed.Labels ?? {})).map((label) =>
      label.join('='),
    )
    const declared = { id, name: container.name, service, labels, oneOff: container.isOneOff }
    const containers = mac ? [{ ...declared, mac, keep: false }] : []
    await this.#declare(id, { add, containers, mounts: filesOf(id) })
  }

  connect(network: string, body: unknown): unknown {
    const { Container, EndpointConfig: endpoint } = body as {
      Container: string
      EndpointConfig: Endpoint
    }
    const container = this.#byId.get(Container)
    return container
      ? {
          Container,
          EndpointConfig: completeEndpoint(this.#deps.plan, container, { network, endpoint }),
        }
      : body
  }

  /** A container that the agent does not know would start without its files, so it is removed. */
  async #declare(id: string, declarations: Declarations): Promise<void> {
    this.#undeclared.push(declarations)
    try {
      await this.#declareAll()
    } catch (thrown) {
      await this.#deps.engine.call('DELETE', `/containers/${id}`)
      throw thrown
    }
  }

  readonly #declareAll = coalesceRuns(() =>
    this.#deps.declare(joinDeclarations(this.#undeclared.splice(0))),
  )

  /** With `network_mode: container:NAME`, Docker shares that container's resolv.conf and hosts file, so we do too. */
  #filesOfNetworkOwner(definition: ContainerDefinition): NewContainer['files'] {
    const { docker, directory } = this.#deps
    const [, owner = ''] = /^container:(.*)/.exec(definition.HostConfig.NetworkMode) ?? []
    const listed = [...docker.containers, ...docker.neighbours].find(
      ({ Id, Names }) => Id === owner || Names.includes(`/${owner}`),
    )
    const ofListed = (listed?.Mounts ?? []).flatMap(({ Source: path }) => {
      const kind = (['resolv', 'hosts'] as const).find((each) => path.endsWith(`.${each}`))
      return kind && path.startsWith(join(directory, 'compose-')) ? { kind, path } : []
    })
    return (this.#byId.get(owner)?.files ?? ofListed).filter(
      ({ kind }) => !mountTargetsIn(definition).includes(mountTargets[kind]),
    )
  }

  #memberOf(service: string | undefined): PlannedMember | undefined {
    return this.#deps.plan.members.find(({ name }) => name === service)
  }

  /** The agent gives a MAC address its former address, so a service's number always gets the same one. */
  #macOf(
    { MacAddress, HostConfig, NetworkingConfig }: ContainerDefinition,
    container: {
      service: string
      number: string | undefined
      hasEndpointMacs: boolean
      old: ListedContainer | undefined
    },
  ): string | undefined {
    const { project, host } = this.#deps.plan
    const { service, number, hasEndpointMacs, old } = container
    const isPrimary = HostConfig.NetworkMode === host.network
    if (!isPrimary && !hasEndpointMacs) return undefined
    const others = this.#deps.docker.containers.filter(
      (each) => composeLabelOf(each, 'service') === service,
    )
    const written =
      NetworkingConfig?.EndpointsConfig?.[host.network]?.MacAddress || (isPrimary && MacAddress)
    // Two containers with one MAC address would also get one address.
    const isTaken = number === undefined && others.some(({ State }) => State === 'running')
    if (written && !isTaken) return written.toLowerCase()
    const former = this.#deps.formerMacs.find(
      (each) => each.service === service && each.number === number,
    )
    const identity = [host.node, project.name, service, number ?? randomBytes(8).toString('hex')]
    const digest = createHash('sha256').update(identity.join(' ')).digest('hex')
    const [usual, other] = [0, 10].map(
      (at) => `0a${digest.slice(at, at + 10).replace(/../g, ':$&')}`,
    )
    const mac = former?.mac ?? usual
    // The old container keeps its address until its successor is ready.
    return old && fixedMacOf(listedDeclarationOf(old)) === mac ? other : mac
  }

  /** `docker compose ls` and other tools find a project's files by this label, and the override is gone by then. */
  #withoutOverridePath(definition: ContainerDefinition): ContainerDefinition {
    const key = composeLabelKey('project.config_files')
    const files = definition.Labels?.[key]?.replace(`,${this.#deps.overridePath}`, '')
    return files ? { ...definition, Labels: { ...definition.Labels, [key]: files } } : definition
  }
}

/** A template gives each container of a service its own host name. */
const withHostname = (member: PlannedMember | undefined, hostname = '') =>
  member?.service.hostname?.includes('{{')
    ? {
        ...member,
        service: { ...member.service, hostname },
        declaration: { ...member.declaration, hostname },
      }
    : member

const joinDeclarations = (all: readonly Declarations[]): Declarations => ({
  add: all.flatMap(({ add }) => add),
  containers: all.flatMap(({ containers }) => containers),
  mounts: all.flatMap(({ mounts }) => mounts),
})
