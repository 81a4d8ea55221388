/** Finds the parts of a file that would not behave as on one host. */

import { isConfined, spanningNetworksOf } from '../../../../core/addresses/declared-networks.ts'
import { formatShortList } from '../../../../core/text/format-list.ts'
import { isHostPath } from '../data-mounts.ts'
import {
  dockerMajorOf,
  isOn,
  isPrimaryNetworkLocal,
  missingForDefaultRoute,
  type Plan,
  supportsGatewayPriorities,
  wayOutOf,
} from './networks.ts'
import { companionsOf, type Project, type VolumeDefinition } from './project.ts'
import { isGlobal } from './stack.ts'

export type Split = Record<'here' | 'elsewhere', readonly string[]>

/** Names one thing that the networks of these services forbid. */
export function findProtection({ members }: Plan, services: readonly string[]): string | undefined {
  const used = members.filter(({ name }) => services.includes(name))
  const internal = used.find(({ declaration }) => isConfined(declaration))
  if (internal) return `${internal.name} would reach the outside despite its internal network`
  const all = used.map(({ name, declaration }) => ({
    name,
    networks: spanningNetworksOf(declaration).map((network) => network.name),
  }))
  for (const one of all) {
    const own = new Set(one.networks)
    const apart = all.find(({ networks }) => !networks.some((name) => own.has(name)))
    if (apart) return `${one.name} would reach ${apart.name} without sharing a network`
  }
  return undefined
}

/** Finds a service that cannot even be created without another one on the same host. */
export function findMissingCompanion(
  { services }: Project,
  { names, here }: Record<'names' | 'here', readonly string[]>,
): Record<'service' | 'key' | 'companion', string> | undefined {
  return names
    .flatMap((service) =>
      companionsOf(services.get(service) ?? {}).map((each) => ({ service, ...each })),
    )
    .find(({ companion }) => !here.includes(companion))
}

/** True if data outlasts `down --volumes`. */
export const hasLastingData = ({ services, volumes }: Project): boolean =>
  [...(volumes?.values() ?? [])].some((each) => 'external' in each || 'driver_opts' in each) ||
  [...services.values()].some(({ volumes: mounts = [] }) =>
    mounts.some(
      ({ type, source = '', read_only }) => type === 'bind' && !read_only && !isHostPath(source),
    ),
  )

/** Finds the services that would get past the operator's rules, because an earlier Docker or a printed file moves their default route. */
export function findReroutedServices(
  { members, host }: Plan,
  names: readonly string[],
  { isPrinted = false } = {},
): Record<'cause' | 'fix', string>[] {
  const local = members.filter(({ name }) => names.includes(name))
  const remedies = {
    ipv6: 'enable_ipv6 with an IPv6 subnet',
    name: `a name that sorts before ${host.network}`,
  }
  const rerouted = (isPrinted || !supportsGatewayPriorities(host) ? local : []).flatMap(
    (member) => {
      const [network] = wayOutOf(member) ?? []
      const remedy = missingForDefaultRoute(member, host)
        .map((each) => remedies[each])
        .join(' and ')
      return network && remedy ? { name: member.name, key: network.key, remedy } : []
    },
  )
  return Array.from(
    Map.groupBy(rerouted, ({ key }) => key),
    ([key, all]) => ({
      cause: `the default route of ${formatShortList(all.map(({ name }) => name))} would lead past the network ${key} and your rules for it`,
      fix: `take the project down, and give the network ${all[0]?.remedy}`,
    }),
  )
}

export const macAddressWarnings = ({ members, host }: Plan, names: readonly string[]): string[] =>
  members
    .filter((member) => names.includes(member.name))
    .filter((member) => dockerMajorOf(host) < 25 && isPrimaryNetworkLocal(member, host))
    .map(
      ({ name }) =>
        `other hosts see ${name} at a new address after each start, because its mac_address takes the only one that Docker ${host.dockerVersion} can fix`,
    )

/** Finds the volumes and folders that some service writes, and that services on both sides would expect to be one. */
export function findSplitVolumes(
  { services, volumes: definitions }: Project,
  { here, elsewhere }: Split,
): { source: string; ours: string[]; theirs: string[] }[] {
  const mounts = [...services].flatMap(([name, service]) =>
    (isGlobal(service) ? [] : (service.volumes ?? [])).flatMap(({ source, read_only }) =>
      source && !isHostPath(source) && !isOnNetwork(definitions?.get(source))
        ? { name, source, read_only }
        : [],
    ),
  )
  return [...Map.groupBy(mounts, ({ source }) => source)].flatMap(([source, all]) => {
    const users = [...new Set(all.map(({ name }) => name))]
    const ours = users.filter((name) => here.includes(name))
    const theirs = users.filter((name) => elsewhere.includes(name) && !here.includes(name))
    const isSplit = ours.length > 0 && theirs.length > 0 && all.some(({ read_only }) => !read_only)
    return isSplit ? { source, ours, theirs } : []
  })
}

export const isOnNetwork = ({ driver = 'local', driver_opts }: VolumeDefinition = {}): boolean =>
  driver !== 'local' || /^(nfs|cifs|smb|ceph|gluster)/.test(driver_opts?.type ?? '')

export function networkWarnings({ project, networks, host }: Plan, split: Split): string[] {
  return networks.flatMap(({ key, name, external, internal, fate, localPart, driver }) => {
    const attachmentOf = (name: string) => project.services.get(name)?.networks?.[key]
    const [here = [], elsewhere = []] = [split.here, split.elsewhere].map((names) =>
      names.filter((name) => isOn(project.services.get(name) ?? {}, key)),
    )
    if (external && !internal && here.length > 0 && !host.dockerNetworks.has(name))
      return `Docker has no network ${name} here, so it counts as an open one: if it is to be internal or have options, create it first`
    const isOfSwarm = fate === 'local' && driver === 'overlay'
    if (!localPart || isOfSwarm || here.length === 0 || elsewhere.length === 0) return []
    if (fate === 'local')
      return `the network ${key} has ${localPart}, so its names do not extend to ${formatShortList(elsewhere)} elsewhere: run its services on one host`
    const fixed = [...new Set([...here, ...elsewhere])].flatMap((name) => {
      const { ipv4_address, ipv6_address } = attachmentOf(name) ?? {}
      const address = ipv4_address ?? ipv6_address
      return address ? `${address} of ${name}` : []
    })
    const part = fixed.length > 0 ? `the fixed address ${fixed.join(', ')}` : localPart
    return `on the network ${key}, ${part} works only within a host: use names between hosts`
  })
}
