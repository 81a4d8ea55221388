/** Adds the settings for which Compose has no key to the definition of a member's container, in Docker's API. */

import {
  isInternalOnly,
  localAliasDomain,
  type NetworkDeclaration,
  networksLabelKey,
} from '../../../../core/addresses/declared-networks.ts'
import { linkToTheResolver, namesForTheResolver } from './links.ts'
import { type MountedFile, mountTargets } from './mounts.ts'
import { hostBindingOf, type Plan, type PlannedMember, wayOutOf } from './networks.ts'
import { forwardedServersOf, resolversOf, searchDomainsOf } from './resolv-conf.ts'

export interface Endpoint {
  readonly Aliases?: readonly string[] | null
  readonly Links?: readonly string[] | null
  readonly MacAddress?: string
  readonly GwPriority?: number
}

export interface ContainerDefinition {
  readonly Image?: string
  readonly Hostname?: string
  readonly Env?: readonly string[] | null
  readonly Labels?: Readonly<Record<string, string>> | null
  readonly MacAddress?: string
  readonly HostConfig: {
    readonly NetworkMode: string
    readonly Binds?: readonly string[] | null
    readonly Mounts?: readonly { readonly Target: string }[] | null
    readonly Dns?: readonly string[]
    readonly ReadonlyRootfs?: boolean
    readonly PortBindings?: Readonly<
      Record<string, readonly { readonly HostIp?: string }[] | null>
    > | null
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
  /** Its MAC address on starling's network, unless Docker cannot be given one. */
  readonly mac: string | undefined
  /** Docker's API takes a MAC address for each endpoint from version 1.44 on. */
  readonly hasEndpointMacs: boolean
  readonly files: readonly (Pick<MountedFile, 'kind'> & { readonly path: string })[]
}

/** Nobody looks it up. It proves that the container's label is not the image's. */
const memberAlias = `run.${localAliasDomain}`

export function completeDefinition(
  plan: Plan,
  container: NewContainer,
  definition: ContainerDefinition,
): ContainerDefinition {
  const { member, mac, hasEndpointMacs, files } = container
  const { Labels, HostConfig, NetworkingConfig } = definition
  const endpoints = Object.entries(NetworkingConfig?.EndpointsConfig ?? {})
  const hasServiceName = endpoints.some(([, { Aliases }]) => Aliases?.includes(member.name))
  return {
    ...definition,
    ...(mac && !hasEndpointMacs && { MacAddress: mac }),
    Labels: {
      ...Labels,
      [networksLabelKey]: JSON.stringify(declarationOf(plan, container, { hasServiceName })),
    },
    HostConfig: {
      ...withMountedFiles(definition, files).HostConfig,
      Dns: resolversOf(plan, member),
      ...(HostConfig.PortBindings && { PortBindings: bindPorts(member, HostConfig.PortBindings) }),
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

export function withMountedFiles(
  definition: ContainerDefinition,
  files: NewContainer['files'],
): ContainerDefinition {
  const { HostConfig } = definition
  const options = HostConfig.ReadonlyRootfs ? 'z,ro' : 'z'
  const binds = files.map(({ path, kind }) => `${path}:${mountTargets[kind]}:${options}`)
  return {
    ...definition,
    HostConfig: { ...HostConfig, Binds: [...(HostConfig.Binds ?? []), ...binds] },
  }
}

type PortBindings = NonNullable<ContainerDefinition['HostConfig']['PortBindings']>

/** The override has done this for the file's ports, but `run --publish` brings its own. */
function bindPorts(member: PlannedMember, ports: PortBindings): PortBindings {
  if (isInternalOnly(member.declaration)) return {}
  const address = hostBindingOf(member) ?? ''
  return Object.fromEntries(
    Object.entries(ports).map(([port, bindings]) => [
      port,
      bindings?.map((each) => ({ ...each, HostIp: each.HostIp || address })) ?? null,
    ]),
  )
}

export function completeEndpoint(
  plan: Plan,
  { member, mac, hasEndpointMacs }: NewContainer,
  { network, endpoint }: { readonly network: string; readonly endpoint: Endpoint },
): Endpoint {
  const foreignNames = network === plan.host.network ? plan.host.foreignNames : []
  const forwarded = new Set([...namesForTheResolver(plan, [member]), ...foreignNames])
  const Links = Array.from(forwarded, linkToTheResolver)
  if (network !== plan.host.network) return { ...endpoint, Links }
  // starling's network takes the default route, unless another must keep it. Docker knows priorities from 28 on.
  const [wayOut, { gw_priority = 0 } = {}] = wayOutOf(member) ?? []
  const GwPriority = gw_priority + (wayOut?.keepsRoute ? -1 : 1)
  // Compose's own aliases go, because Docker would answer them for every project.
  return {
    ...endpoint,
    Links,
    Aliases: [memberAlias],
    GwPriority,
    ...(mac && hasEndpointMacs && { MacAddress: mac }),
  }
}

/** Returns the paths at which the file, or an option of `run`, mounts something. */
export const mountTargetsIn = ({ HostConfig }: ContainerDefinition): string[] => [
  ...(HostConfig.Binds ?? []).map((bind) => bind.split(':')[1] ?? ''),
  ...(HostConfig.Mounts ?? []).map(({ Target }) => Target),
]

function declarationOf(
  plan: Plan,
  { member, mac }: NewContainer,
  { hasServiceName }: { readonly hasServiceName: boolean },
): NetworkDeclaration {
  const { declaration } = member
  const networks = declaration.networks.map((each) =>
    hasServiceName ? each : { ...each, aliases: [] },
  )
  const dotted = namesForTheResolver(plan, [member]).filter((name) => name.includes('.'))
  const maskedNames = [...new Set([...plan.host.foreignNames, ...dotted])]
  return {
    ...declaration,
    networks,
    macAddress: mac,
    forwardTo: forwardedServersOf(plan, member),
    search: searchDomainsOf(plan, member),
    maskedNames: maskedNames.length > 0 ? maskedNames : undefined,
  }
}
