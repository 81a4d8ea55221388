/** Adds the settings for which Compose has no key to the definition of a member's container, in Docker's API. */

import {
  type NetworkDeclaration,
  networksLabelKey,
} from '../../../../core/addresses/declared-networks.ts'
import { linksToTheAgent, localAliasesOf } from './local-aliases.ts'
import { type MountedFile, mountTargets } from './mounts.ts'
import type { Plan, PlannedMember } from './networks.ts'
import { resolversOf } from './override.ts'

export interface Endpoint {
  readonly Aliases?: readonly string[] | null
  readonly Links?: readonly string[] | null
  readonly MacAddress?: string
  readonly GwPriority?: number
}

export interface ContainerDefinition {
  readonly Labels?: Readonly<Record<string, string>> | null
  readonly MacAddress?: string
  readonly HostConfig: {
    readonly NetworkMode: string
    readonly Binds?: readonly string[] | null
    readonly Dns?: readonly string[]
  }
  readonly NetworkingConfig?: {
    readonly EndpointsConfig?: Readonly<Record<string, Endpoint>> | null
  } | null
}

export interface NewContainer {
  readonly member: PlannedMember
  readonly name: string
  /** True for a container of `run` or of a hook. */
  readonly isOneOff: boolean
  /** A marked MAC address, unless the file or the primary network rules that out. */
  readonly mac: string | undefined
  /** Docker's API takes a MAC address for each endpoint from version 1.44 on. */
  readonly hasEndpointMacs: boolean
  readonly files: readonly (Pick<MountedFile, 'kind'> & { readonly path: string })[]
}

export function completeDefinition(
  plan: Plan,
  container: NewContainer,
  definition: ContainerDefinition,
): ContainerDefinition {
  const { member, mac, hasEndpointMacs, files } = container
  const { Labels, HostConfig, NetworkingConfig } = definition
  const endpoints = Object.entries(NetworkingConfig?.EndpointsConfig ?? {})
  const options = member.service.read_only ? 'z,ro' : 'z'
  const binds = files.map(({ path, kind }) => `${path}:${mountTargets[kind]}:${options}`)
  const hasServiceName = endpoints.some(([, { Aliases }]) => Aliases?.includes(member.name))
  return {
    ...definition,
    ...(mac && !hasEndpointMacs && { MacAddress: mac }),
    Labels: {
      ...Labels,
      [networksLabelKey]: JSON.stringify(declarationOf(container, { hasServiceName })),
    },
    HostConfig: {
      ...HostConfig,
      Binds: [...(HostConfig.Binds ?? []), ...binds],
      Dns: resolversOf(plan, member),
    },
    NetworkingConfig: {
      EndpointsConfig: Object.fromEntries(
        endpoints.map(([network, endpoint]) => [
          network,
          completeEndpoint(plan, container, { network, endpoint }),
        ]),
      ),
    },
  }
}

export function completeEndpoint(
  plan: Plan,
  { member, name, isOneOff, mac, hasEndpointMacs }: NewContainer,
  { network, endpoint }: { readonly network: string; readonly endpoint: Endpoint },
): Endpoint {
  const aliases = isOneOff ? [] : [...(localAliasesOf(plan, member, name).get(network) ?? [])]
  const Links = linksToTheAgent(
    plan,
    member,
    network === plan.host.network ? plan.host.foreignNames : [],
  )
  if (network !== plan.host.network)
    return { ...endpoint, Links, Aliases: [...(endpoint.Aliases ?? []), ...aliases] }
  // starling's network takes the default route, unless a local network had it. Docker knows priorities from 28 on.
  const [wayOut, { gw_priority = 0 } = {}] =
    member.attachments.find(([{ internal }]) => !internal) ?? []
  const GwPriority = gw_priority + (wayOut?.fate === 'local' ? -1 : 1)
  // Compose's own aliases go, because Docker would answer them for every project.
  return {
    ...endpoint,
    Links,
    Aliases: aliases,
    GwPriority,
    ...(mac && hasEndpointMacs && { MacAddress: mac }),
  }
}

function declarationOf(
  { member: { declaration }, isOneOff, mac }: NewContainer,
  { hasServiceName }: { readonly hasServiceName: boolean },
): NetworkDeclaration {
  const networks = declaration.networks.map((each) =>
    hasServiceName ? each : { ...each, aliases: [] },
  )
  return { ...declaration, networks, mac, hasLocalAliases: !isOneOff || undefined }
}
