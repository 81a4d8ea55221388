/** Decides what becomes of each network of a file, and which networks each service then declares. */

import {
  defaultNetworkOf,
  type NetworkDeclaration,
} from '../../../../core/addresses/declared-networks.ts'
import { clusterNameserverByFamily } from '../../../../core/addresses/dns-names.ts'
import type { Prefix } from '../../../../core/ip/prefix.ts'
import { compareStrings } from '../../../../core/text/compare-strings.ts'
import { fnv1a } from '../../../../core/text/fnv1a.ts'
import { saltPrefixOf } from '../local-services.ts'
import {
  type Attachment,
  type Network,
  type Project,
  type Service,
  stackNamesOf,
} from './project.ts'

export interface HostFacts {
  readonly node: string
  /** The name of starling's Docker network. */
  readonly network: string
  /** The agent's addresses on the bridge. */
  readonly gateways: readonly string[]
  readonly pools: readonly Prefix[]
  readonly dockerVersion: string
  /** Read only if the plan depends on it. */
  readonly composeVersion?: string
  /** The addresses for which `host-gateway` stands in `extra_hosts`. */
  readonly hostGateways: readonly string[]
  /** The networks that Docker has here, by name. */
  readonly dockerNetworks: ReadonlyMap<string, Network>
  /** The Docker networks that have this project's members, or other projects' containers that are not members. */
  readonly sharedNetworks: readonly string[]
  /** The names that other projects have chosen for their containers on starling's network here. */
  readonly foreignNames: readonly string[]
  /** The external networks that a project on some host has made internal. */
  readonly internalNetworks: readonly string[]
  /** The settings that Docker gives a container by default. */
  readonly resolver: Required<Pick<Service, 'dns' | 'dns_search' | 'dns_opt'>>
}

export interface PlannedNetwork extends Network {
  readonly key: string
  /**
   * - `replaced`: starling's network takes its place.
   * - `kept`: it spans hosts through starling's network, and the containers also stay on Docker's.
   * - `local`: only Docker connects its containers.
   */
  readonly fate: 'replaced' | 'kept' | 'local'
  /** The part of the network that cannot span hosts. */
  readonly localPart?: string
  /** True if its containers must leave the host through it, because the operator may have rules for it. */
  readonly keepsRoute?: boolean
}

/** A service that has at least one network that spans hosts. */
export interface PlannedMember {
  readonly name: string
  readonly service: Service
  readonly attachments: readonly (readonly [PlannedNetwork, Attachment])[]
  readonly ownDns: readonly string[]
  readonly declaration: NetworkDeclaration
}

export interface Plan {
  readonly project: Project
  readonly host: HostFacts
  readonly networks: readonly PlannedNetwork[]
  readonly members: readonly PlannedMember[]
}

const hostBindingOption = 'com.docker.network.bridge.host_binding_ipv4'
const bridgeNameOption = 'com.docker.network.bridge.name'

export function planNetworks(project: Project, host: HostFacts): Plan {
  const networks = Array.from(project.networks, ([key, network]) =>
    network.name === host.network
      ? ({ key, name: standInForOurNetwork(project, key), fate: 'replaced' } as const)
      : planNetwork({ ...network, key }, project, host),
  )
  const members = [...project.services].flatMap(
    ([name, service]) => planMember(name, service, { project, host, networks }) ?? [],
  )
  return { project, host, networks, members }
}

/**
 * Naming starling's own network has never joined projects. It is the same as the default network, where the project's
 * other containers are, unless that would join two services.
 */
function standInForOurNetwork({ name, services, networks }: Project, ourKey: string): string {
  const [defaultKey = ''] =
    [...networks].find(([, each]) => each.name === defaultNetworkOf(name)) ?? []
  const hasOnly = (key: string, other: string) =>
    [...services.values()].some((each) => isOn(each, key) && !isOn(each, other))
  const areApart = hasOnly(ourKey, defaultKey) && hasOnly(defaultKey, ourKey)
  return areApart ? `${name}/starling` : defaultNetworkOf(name)
}

export const isOn = ({ networks = {} }: Service, key: string): boolean =>
  Object.hasOwn(networks, key)

function planNetwork(
  written: Omit<PlannedNetwork, 'fate'>,
  project: Project,
  host: HostFacts,
): PlannedNetwork {
  const { key, name, external } = written
  const namesake = host.dockerNetworks.get(name)
  // Only Swarm's own tasks can join its leftovers, and their names are taken.
  if (namesake?.driver === 'overlay' && !(external && namesake.attachable))
    return {
      ...written,
      fate: 'replaced',
      internal: Boolean(written.internal || namesake.internal),
    }
  const existing = external ? namesake : undefined
  const network = {
    ...written,
    ...existing,
    ...(external && host.internalNetworks.includes(name) && { internal: true }),
  }
  const { driver = 'bridge', driver_opts = {}, ipam, enable_ipv6 } = network
  // An overlay network of the file becomes a bridge. One that Swarm already runs here is left to Swarm.
  if (driver !== 'bridge' && (driver !== 'overlay' || existing))
    return { ...network, fate: 'local', localPart: `the driver ${driver}`, keepsRoute: true }
  const [option] = Object.entries(driver_opts).find(changesWhatPasses) ?? []
  if (option)
    return { ...network, fate: 'local', localPart: `the option ${option}`, keepsRoute: true }
  const settings = [...project.services.values()].flatMap(({ networks }) =>
    Object.keys(networks?.[key] ?? {}),
  )
  const setting = settings.find((each) => !/^(aliases|priority|gw_priority|x-.*)$/.test(each))
  const keepsRoute = Boolean(ipam?.config?.length) || bridgeNameOption in driver_opts
  const kept = { ...network, fate: 'kept', keepsRoute } as const
  if (ipam?.config?.length) return { ...kept, localPart: 'its fixed subnet' }
  if (setting) return { ...kept, localPart: `the setting ${setting}` }
  if (enable_ipv6 && !hasIpv6(host)) return { ...kept, localPart: 'IPv6' }
  // A network has a name of its own so that others can join it.
  const isOffered = !external && name !== `${project.name}_${key}`
  const isNeeded = keepsRoute || existing || isOffered || host.sharedNetworks.includes(name)
  return isNeeded ? kept : { ...network, fate: 'replaced' }
}

const hasIpv6 = ({ gateways }: HostFacts): boolean => gateways.some((each) => each.includes(':'))

const changesWhatPasses = ([key, value]: readonly [string, string]): boolean =>
  /\.(enable_icc|enable_ip_masquerade)=(0|f)|\.inhibit_ipv4=(1|t)|\.gateway_mode_ipv.=(routed|isolated)|\.host_ipv.=/i.test(
    `${key}=${value}`,
  )

function planMember(
  name: string,
  service: Service,
  { project, host, networks }: Omit<Plan, 'members'>,
): PlannedMember | undefined {
  const attachments = networks
    .filter(({ key }) => isOn(service, key))
    .map((network) => [network, service.networks?.[network.key] ?? {}] as const)
    .sort(compareAsDocker)
  if (service.provider || attachments.every(([{ fate }]) => fate === 'local')) return undefined
  const ours = [
    ...host.gateways,
    ...Object.values(clusterNameserverByFamily).map(({ text }) => text),
  ]
  // Docker would wait for a resolver that an internal service cannot reach, where on one host it fails at once.
  const hasWayOut = attachments.some(([{ internal }]) => !internal)
  const ownDns = (service.dns ?? host.resolver.dns).filter(
    (each) => !ours.includes(each) && (hasWayOut || isInProject(each, project)),
  )
  const links = linksOf(service, project)
  const declaration = {
    networks: attachments.map(([network, { aliases = [] }]) => ({
      name: network.name,
      aliases: [...new Set([name, ...aliases, ...stackNamesOf(project, name)])],
      isInternal: network.internal || undefined,
      isFixed: (network.fate === 'kept' && network.localPart !== undefined) || undefined,
      isLocal: network.fate === 'local' || undefined,
    })),
    hostname: service.hostname,
    links: links.length > 0 ? links : undefined,
    isInStack: service.stack && (true as const),
    isBalanced: service.stack?.isBalanced || undefined,
    hasOwnDns: ownDns.length > 0 || undefined,
    hasGatewayPriority: needsGatewayPriority({ attachments }, host) || undefined,
    salt: saltPrefixOf(host.node) + (fnv1a(service.image ?? '') >>> 0).toString(16),
  }
  return { name, service, attachments, ownDns, declaration }
}

export const isInProject = (address: string, { services }: Project): boolean =>
  /^127\.|^::1$/.test(address) ||
  [...services.values()]
    .flatMap(({ networks = {} }) => Object.values(networks))
    .some((each) => each?.ipv4_address === address || each?.ipv6_address === address)

/** A link leads to one container, which Compose also links under two numbered names. */
function linksOf(
  { links = [], external_links = [] }: Service,
  project: Project,
): (readonly [string, string])[] {
  const { separator = '-' } = project
  const toContainers = links.flatMap((link) => {
    const [target = '', alias = target] = link.split(':')
    const { container_name } = project.services.get(target) ?? {}
    // The container's name has underscores if its own host has used --compatibility.
    const generated = ['-', '_'].map((each) => [project.name, target, 1].join(each))
    const numbered = [target, 1].join(separator)
    const aliases = [alias, numbered, container_name && project.name + separator + numbered].filter(
      (each) => each && each !== target,
    )
    return (container_name ? [container_name] : generated).flatMap((container) =>
      aliases.map((each) => `${container}:${each}`),
    )
  })
  return [...toContainers, ...external_links].flatMap((link) => {
    const [target = '', alias = target] = link.split(':')
    return alias === target ? [] : [[alias, target] as const]
  })
}

/** The order in which Docker searches a container's networks for a name, and for the default route. */
const compareAsDocker = (
  [a, onA]: PlannedMember['attachments'][number],
  [b, onB]: PlannedMember['attachments'][number],
): number =>
  (onB.gw_priority ?? 0) - (onA.gw_priority ?? 0) ||
  Number(a.internal ?? false) - Number(b.internal ?? false) ||
  Number(hasIpv6Gateway(b)) - Number(hasIpv6Gateway(a)) ||
  compareStrings(a.name, b.name)

const hasIpv6Gateway = ({ enable_ipv6 = false, internal }: PlannedNetwork): boolean =>
  enable_ipv6 && !internal

/** Returns the host's address at which a member's ports are published by default, if one of its networks names any. */
export function hostBindingOf({ attachments }: PlannedMember): string | undefined {
  const bindings = attachments
    .filter(([{ internal }]) => !internal)
    .map(([{ driver_opts }]) => driver_opts?.[hostBindingOption])
  // The network with the default route decides, and before Docker 28 another one may now have that route.
  return bindings.some(Boolean) ? (bindings[0] ?? '0.0.0.0') : undefined
}

/** Returns the network that would have the member's default route on one host. */
export const wayOutOf = ({ attachments }: Pick<PlannedMember, 'attachments'>) =>
  attachments.find(([{ internal }]) => !internal)

/**
 * Says what the member's way out lacks to keep the default route without gateway priorities. Docker then gives the
 * route to a network with IPv6, and among equals to the first by name.
 */
export function missingForDefaultRoute(
  member: Pick<PlannedMember, 'attachments'>,
  host: HostFacts,
): ('ipv6' | 'name')[] {
  const [network] = wayOutOf(member) ?? []
  if (!network?.keepsRoute || (hasIpv6Gateway(network) && !hasIpv6(host))) return []
  return [
    ...(hasIpv6(host) && !hasIpv6Gateway(network) ? (['ipv6'] as const) : []),
    ...(compareStrings(network.name, host.network) > 0 ? (['name'] as const) : []),
  ]
}

/** A kept network gets one whatever its name. The rule must not change, because Compose would recreate the containers. */
function needsGatewayPriority(
  member: Pick<PlannedMember, 'attachments'>,
  host: HostFacts,
): boolean {
  const [network] = wayOutOf(member) ?? []
  if (!network?.keepsRoute || !supportsGatewayPriorities(host)) return false
  return network.fate === 'kept' || missingForDefaultRoute(member, host).length > 0
}

/** Docker 28 ignores the priorities in a request of an earlier API version, as Compose sends it before 2.33.1. */
export function supportsGatewayPriorities(host: HostFacts): boolean {
  const [, minor, patch] = /^v?2\.(\d+)\.(\d+)/.exec(host.composeVersion ?? '') ?? []
  const isOldCompose = Number(minor) < 33 || (minor === '33' && patch === '0')
  return dockerMajorOf(host) >= 28 && !isOldCompose
}

export const dockerMajorOf = ({ dockerVersion }: HostFacts): number =>
  Number.parseInt(dockerVersion, 10)

/**
 * The primary network gets the service's `mac_address`, and gives the container its first address. Before Docker 25, no
 * other network can have a fixed MAC address, so starling's is the primary one unless the file needs that.
 */
export function isPrimaryNetworkLocal(
  { attachments, service }: PlannedMember,
  host: HostFacts,
): boolean {
  const [primary] = attachments.toSorted(
    ([a, onA], [b, onB]) =>
      (onB.priority ?? 0) - (onA.priority ?? 0) || compareStrings(a.key, b.key),
  )
  const [network, attachment] = primary ?? []
  const hasMac = (service.mac_address ?? attachment?.mac_address) !== undefined
  return network?.localPart !== undefined && (hasMac || dockerMajorOf(host) >= 25)
}
