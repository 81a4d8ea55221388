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
import { companionsOf, type Project } from './project.ts'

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

export const warningsAbout = (plan: Plan, split: Split): string[] => [
  ...sharedVolumeWarnings(plan.project, split),
  ...networkWarnings(plan, split),
]

/** True if data outlasts `down --volumes`. */
export const hasLastingData = ({ services, volumes }: Project): boolean =>
  [...(volumes?.values() ?? [])].some((each) => 'external' in each || 'driver_opts' in each) ||
  [...services.values()].some(({ volumes: mounts = [] }) =>
    mounts.some(
      ({ type, source = '', read_only }) => type === 'bind' && !read_only && !isHostPath(source),
    ),
  )

/** Finds what an earlier Docker cannot be told, nor any Docker through a printed file. */
export function dockerWarnings(
  { members, host }: Plan,
  { here, isPrinted }: { readonly here: readonly string[]; readonly isPrinted: boolean },
): string[] {
  const local = members.filter(({ name }) => here.includes(name))
  const major = dockerMajorOf(host)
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
  const unrecognized = local.filter((member) => major < 25 && isPrimaryNetworkLocal(member, host))
  return [
    ...Array.from(
      Map.groupBy(rerouted, ({ key }) => key),
      ([key, all]) =>
        `the default route of ${formatShortList(all.map(({ name }) => name))} leads past the network ${key} and your rules for it: take the project down, then give the network ${all[0]?.remedy}`,
    ),
    ...unrecognized.map(
      ({ name }) =>
        `other hosts see ${name} at a new address after each start, because its mac_address takes the only one that Docker ${host.dockerVersion} can fix`,
    ),
  ]
}

function sharedVolumeWarnings({ services }: Project, { here, elsewhere }: Split): string[] {
  const mounts = [...services].flatMap(([service, { volumes = [] }]) =>
    volumes.flatMap(({ source, read_only }) =>
      source && !isHostPath(source) ? { service, source, read_only } : [],
    ),
  )
  const shared = [...Map.groupBy(mounts, ({ source }) => source)].flatMap(([source, all]) => {
    const [ours = [], theirs = []] = [here, elsewhere].map((names) =>
      [...new Set(all.map(({ service }) => service))].filter((name) => names.includes(name)),
    )
    // The copies of one service get a warning of their own.
    const isShared =
      ours.some((one) => theirs.some((other) => other !== one)) &&
      all.some(({ read_only }) => !read_only)
    return isShared
      ? {
          source,
          users: `${formatShortList(ours)} here, and by ${formatShortList(theirs)} elsewhere`,
        }
      : []
  })
  return Array.from(
    Map.groupBy(shared, ({ users }) => users),
    ([users, all]) =>
      `each host has its own ${all.map(({ source }) => source).join(', ')} (mounted by ${users}): if that is a shared volume, run them on one host`,
  )
}

function networkWarnings({ project, networks }: Plan, split: Split): string[] {
  return networks.flatMap(({ key, name, external, internal, fate, localPart, driver }) => {
    const attachmentOf = (name: string) => project.services.get(name)?.networks?.[key]
    const [here = [], elsewhere = []] = [split.here, split.elsewhere].map((names) =>
      names.filter((name) => isOn(project.services.get(name) ?? {}, key)),
    )
    if (external && !internal && here.length > 0 && fate === 'replaced')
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
