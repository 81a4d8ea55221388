/** Completes each container that Compose creates, and has the agent write its files. */

import { randomBytes } from 'node:crypto'
import { join } from 'node:path'
import {
  isConfined,
  macPrefixByKind,
  networksLabelKey,
  parseDeclaration,
} from '../../../core/addresses/declared-networks.ts'
import { coalesceRuns } from '../../../ports/coalesce-runs.ts'
import { composeLabelKey } from '../../docker/workload.ts'
import {
  type ContainerDefinition,
  completeDefinition,
  completeEndpoint,
  type Endpoint,
  type NewContainer,
} from '../core/plan/container.ts'
import { mountedFilesOf } from '../core/plan/mounts.ts'
import type { Plan, PlannedMember } from '../core/plan/networks.ts'
import type { ListedContainer } from '../list-containers.ts'
import { mountedFileName } from '../mounted-files.ts'
import type { MountedFileInfo } from '../proto/starling.ts'
import type { AgentCalls } from './agent-calls.ts'
import type { ProxyHooks } from './docker-proxy.ts'

export interface ContainerHooksDeps {
  readonly plan: Plan
  readonly agent: AgentCalls
  /** The host's path of the agent's state directory. */
  readonly directory: string
  /** The containers that Docker had before this command. */
  readonly containers: readonly ListedContainer[]
  /** The services that may have containers here. */
  readonly services: readonly string[]
  /** Runs once, before the first creation. */
  confirm(): Promise<void>
}

export class ContainerHooks implements ProxyHooks {
  hasCreated = false
  readonly #deps: ContainerHooksDeps
  readonly #byId = new Map<string, NewContainer>()
  readonly #usedMacs: Set<string | undefined>
  readonly #unwritten = new Map<string, MountedFileInfo>()
  #confirmation: Promise<void> | undefined

  constructor(deps: ContainerHooksDeps) {
    this.#deps = deps
    this.#usedMacs = new Set(deps.containers.map((each) => declarationOf(each)?.mac))
  }

  /** Returns the files of the existing containers, in case the agent has lost its state. */
  existingFiles(): MountedFileInfo[] {
    return this.#deps.containers.flatMap((container) => {
      const { member, number } = this.#identify(container.Labels)
      const declaration = declarationOf(container)
      if (!member || !declaration?.hasLocalAliases) return []
      const files = mountedFilesOf(this.#deps.plan, member, {
        id: container.Id,
        mac: declaration.mac,
        number,
      })
      return files.map((file) => ({ ...file, keep: true }))
    })
  }

  async create(
    url: URL,
    body: unknown,
    send: (body: unknown) => Promise<string | undefined>,
  ): Promise<void> {
    const { plan, directory, services, confirm } = this.#deps
    const definition = body as ContainerDefinition
    const { member, number } = this.#identify(definition.Labels)
    if (member && !services.includes(member.name))
      throw new Error(
        `${member.name} is not a service of this host: if the file has changed, run the command again`,
      )
    this.#confirmation ??= confirm()
    await this.#confirmation
    if (!member || !definition.NetworkingConfig?.EndpointsConfig) {
      if (await send(definition)) this.hasCreated = true
      return
    }
    const mayMark =
      definition.HostConfig.NetworkMode === plan.host.network && !member.service.mac_address
    const mac = mayMark ? this.#drawMac(member) : undefined
    const filesOf = (id: string) => mountedFilesOf(plan, member, { id, mac, number })
    const pathOf = (file: Omit<MountedFileInfo, 'keep'>) =>
      join(directory, mountedFileName({ ...file, project: plan.project.name }))
    const container = {
      member,
      mac,
      // A replacement has the old container's id before its name, until that one is gone.
      name: url.searchParams.get('name')?.replace(/^[0-9a-f]{12}_/, '') ?? '',
      isOneOff: number === undefined,
      hasEndpointMacs: !/^\/v1\.4[0-3]\//.test(url.pathname),
      files: filesOf('').map((file) => ({ ...file, path: pathOf(file) })),
    }
    const id = await send(completeDefinition(plan, container, definition))
    if (!id) return
    this.hasCreated = true
    this.#byId.set(id, container)
    for (const file of filesOf(id)) this.#unwritten.set(pathOf(file), { ...file, keep: false })
    await this.#writeFiles()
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

  readonly #writeFiles = coalesceRuns(() => {
    const mounts = [...this.#unwritten.values()]
    this.#unwritten.clear()
    return this.#deps.agent.assign({ project: this.#deps.plan.project.name, mounts })
  })

  /** A one-off container has no number. */
  #identify(labels: ContainerDefinition['Labels']): {
    member: PlannedMember | undefined
    number: string | undefined
  } {
    const { project, members } = this.#deps.plan
    const valueOfLabel = (key: string) => labels?.[composeLabelKey(key)]
    return {
      member:
        valueOfLabel('project') === project.name
          ? members.find(({ name }) => name === valueOfLabel('service'))
          : undefined,
      number: valueOfLabel('oneoff') === 'False' ? valueOfLabel('container-number') : undefined,
    }
  }

  #drawMac(member: PlannedMember): string {
    const prefix = macPrefixByKind[isConfined(member.declaration) ? 'internal' : 'member']
    const mac = prefix + randomBytes(3).toString('hex').replace(/../g, ':$&')
    if (this.#usedMacs.has(mac)) return this.#drawMac(member)
    this.#usedMacs.add(mac)
    return mac
  }
}

const declarationOf = ({ Labels }: ListedContainer) =>
  parseDeclaration(Labels?.[networksLabelKey] ?? '')
