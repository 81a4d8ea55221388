/** Finds the parts of a file that would not behave as on one host. */

import { isConfined, spanningNetworksOf } from '../../../../core/addresses/declared-networks.ts'
import { formatShortList } from '../../../../core/text/format-list.ts'
import type { Plan, PlannedMember } from './networks.ts'
import type { Project, Service } from './project.ts'

export type Split = Record<'here' | 'elsewhere', readonly string[]>

/** Names one thing that the networks of these services forbid. */
export function findProtection({ members }: Plan, services: readonly string[]): string | undefined {
  const used = members.filter(({ name }) => services.includes(name))
  const internal = used.find(({ declaration }) => isConfined(declaration))
  if (internal) return `${internal.name} would reach the outside despite its internal network`
  const networksOf = ({ declaration }: PlannedMember) =>
    spanningNetworksOf(declaration).map(({ name }) => name)
  for (const one of used) {
    const apart = used.find(
      (other) => !networksOf(other).some((name) => networksOf(one).includes(name)),
    )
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
export const hasLastingData = ({ services, hasLastingVolume }: Project): boolean =>
  hasLastingVolume === true ||
  [...services.values()].some(({ volumes = [] }) =>
    volumes.some(
      ({ type, source = '', read_only }) =>
        type === 'bind' && !read_only && !hostPathPattern.test(source),
    ),
  )

const companionsOf = (service: Service): Record<'key' | 'companion', string>[] => [
  ...(['network_mode', 'pid', 'ipc'] as const).flatMap((key) => {
    const [kind, companion] = service[key]?.split(':') ?? []
    return kind === 'service' && companion ? { key, companion } : []
  }),
  ...(service.volumes_from ?? []).flatMap((text) =>
    text.startsWith('container:')
      ? []
      : { key: 'volumes_from', companion: text.replace(/:.*/, '') },
  ),
]

/** Each host is meant to have its own copy of these. */
const hostPathPattern = /^\/(dev|proc|sys|lib|etc\/(localtime|timezone))(\/|$)|\.sock$/

function sharedVolumeWarnings({ services }: Project, { here, elsewhere }: Split): string[] {
  const mounts = [...services].flatMap(([service, { volumes = [] }]) =>
    volumes.flatMap(({ source, read_only }) =>
      source && !hostPathPattern.test(source) ? { service, source, read_only } : [],
    ),
  )
  const shared = [...Map.groupBy(mounts, ({ source }) => source)].flatMap(([source, all]) => {
    const [ours = [], theirs = []] = [here, elsewhere].map((names) =>
      names.filter((name) => all.some(({ service }) => service === name)),
    )
    const isShared = ours.length > 0 && theirs.length > 0 && all.some(({ read_only }) => !read_only)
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
      names.filter((name) => attachmentOf(name) !== undefined),
    )
    if (external && !internal && here.length > 0 && fate === 'replaced')
      return `Docker has no network ${name} here, so it counts as an open one: if it is to be internal or have options, create it first`
    if (!localPart || driver === 'overlay' || here.length === 0 || elsewhere.length === 0) return []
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
