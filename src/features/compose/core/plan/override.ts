/** Writes the override file that moves a project's services to starling's network. */

import { isInternalOnly, networksLabelKey } from '../../../../core/addresses/declared-networks.ts'
import { isDeepEqual } from '../../../../core/step/equal.ts'
import { traefikNetworkLabel, traefikNetworkOf } from './label-readers.ts'
import { hostBindingOf, isPrimaryNetworkLocal, type Plan, type PlannedMember } from './networks.ts'
import { dependenciesOf, type Project, replicasOf, type Service } from './project.ts'
import { resolversOf, searchDomainsOf } from './resolv-conf.ts'
import type { Share } from './stack.ts'

export interface OverrideScope {
  /** The services of this host. Compose must not learn of dependencies on any other. */
  readonly here: readonly string[]
  /** The links of all members, if another tool creates the containers. Otherwise the proxy adds them. */
  readonly links: readonly string[]
  /** Each service's values for this host: its share of the replicas, and the digest of its files. */
  readonly extras?: ReadonlyMap<string, ServiceExtras>
}

export interface ServiceExtras extends Share {
  readonly filesDigest: string | undefined
}

const ourKey = 'starling-cluster'
/** These two make Compose recreate a container for a change that it cannot see. */
const filesLabel = 'starling-files'
const slotLabel = 'starling-first-slot'

export function formatOverride(plan: Plan, scope: OverrideScope): string {
  const { project, members, host } = plan
  const services = [...project.services.keys()].flatMap((name) => {
    const member = members.find((each) => each.name === name)
    const all = dependenciesOf(project, name)
    const local = all.filter(([other]) => scope.here.includes(other))
    const links = project.services.get(name)?.links ?? []
    const localLinks = member
      ? []
      : links.filter((link) => scope.here.includes(link.replace(/:.*/, '')))
    const lines = [
      ...(local.length < all.length ? [replace('depends_on', Object.fromEntries(local))] : []),
      ...(localLinks.length < links.length ? [replace('links', localLinks)] : []),
      // A link implies a dependency, which must outlast the link.
      ...(local.length === all.length && links.length > 0
        ? [merge('depends_on', Object.fromEntries(all))]
        : []),
      ...labelLines(plan, name, scope),
      ...stackLines(project.services.get(name) ?? {}, scope.extras?.get(name)),
      ...(member ? memberLines(plan, member, scope) : []),
    ]
    return lines.length > 0
      ? [`  ${JSON.stringify(name)}:`, ...lines.map((line) => `    ${line}`)]
      : []
  })
  const overlays = plan.networks.filter(({ driver, external }) => driver === 'overlay' && !external)
  const networks = merge('networks', {
    ...Object.fromEntries(overlays.map(({ key }) => [key, { driver: 'bridge' }])),
    [ourKey]: { name: host.network, external: true },
  })
  return [networks, services.length > 0 ? 'services:' : '', ...services, ''].join('\n')
}

/** True if `merged` is the project `read`, but for the keys that the override changes. It may lack some services. */
export function isSameProject({ read, merged }: Record<'read' | 'merged', Project>): boolean {
  const overridden = [
    ...'depends_on links networks dns dns_opt dns_search ports external_links'.split(' '),
    ...['restart', 'deploy', 'stack'],
  ]
  const ownLabels = [networksLabelKey, traefikNetworkLabel, filesLabel, slotLabel]
  const without = (keys: readonly string[], all: object = {}) =>
    Object.fromEntries(Object.entries(all).filter(([key]) => !keys.includes(key)))
  const restOf = ({ labels, ...service }: Service = {}) => [
    without(overridden, service),
    without(ownLabels, labels),
  ]
  return (
    read.name === merged.name &&
    [...merged.services].every(([name, each]) =>
      isDeepEqual(restOf(each), restOf(read.services.get(name))),
    ) &&
    [...(merged.volumes ?? [])].every(([key, each]) => isDeepEqual(each, read.volumes?.get(key)))
  )
}

const merge = (key: string, value: unknown): string => `${key}: ${toYaml(value)}`
const replace = (key: string, value: object): string =>
  Object.keys(value).length > 0 ? `${key}: !override ${toYaml(value)}` : `${key}: !reset null`

/** JSON is valid YAML, but for a few characters. Compose would take a `$` in a value for a variable. */
export const toYaml = (value: unknown): string =>
  JSON.stringify(value, (_, each) =>
    typeof each === 'string' ? each.replaceAll('$', () => '$$') : each,
  ).replace(
    /[\x7f-\x9f\u2028\u2029\ufeff\ufffe\uffff]/g,
    (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`,
  )

function labelLines(plan: Plan, name: string, { links, extras }: OverrideScope): string[] {
  const { stack, labels, hostname, environment } = plan.project.services.get(name) ?? {}
  const member = plan.members.find((each) => each.name === name)
  const search = member ? printedSearchDomainsOf(plan, member, links) : []
  const hasSlots = stack && JSON.stringify([hostname, environment]).includes('.Task.Slot')
  const all = Object.entries({
    ...(stack && labels),
    ...(member && {
      [networksLabelKey]: JSON.stringify({
        ...member.declaration,
        ...(search.length > 0 && { search }),
      }),
    }),
    [slotLabel]: hasSlots ? `${extras?.get(name)?.firstSlot ?? 1}` : undefined,
    [filesLabel]: extras?.get(name)?.filesDigest,
  }).concat(member ? [[traefikNetworkLabel, traefikNetworkOf(plan, member)]] : [])
  const written = all.filter(([, value]) => value !== undefined)
  return written.length > 0 ? [merge('labels', Object.fromEntries(written))] : []
}

/** Compose would prefer `restart_policy`, and Docker refuses some of what that can say. */
function stackLines(service: Service, extras: ServiceExtras | undefined): string[] {
  if (!service.stack) return []
  const deploy = [
    ...(service.deploy?.restart_policy ? [replace('restart_policy', {})] : []),
    ...(extras && extras.replicas !== replicasOf(service)
      ? [merge('replicas', extras.replicas)]
      : []),
  ]
  const nested = deploy.length > 0 ? ['deploy:', ...deploy.map((line) => `  ${line}`)] : []
  const { restart, network_mode } = service
  const mode = network_mode ? [merge('network_mode', network_mode), replace('networks', {})] : []
  return [merge('restart', restart), ...mode, ...nested]
}

/** Another tool mounts no resolv.conf. */
const printedSearchDomainsOf = (plan: Plan, member: PlannedMember, links: readonly string[]) =>
  links.length > 0 ? searchDomainsOf(plan, member) : []

function memberLines(plan: Plan, member: PlannedMember, { links }: OverrideScope): string[] {
  const search = printedSearchDomainsOf(plan, member, links)
  return [
    ...(search.length > 0 ? [replace('dns_search', search)] : []),
    ...networkLines(plan, member),
    replace('dns', resolversOf(plan, member)),
    ...resolverOptionLines(plan, member),
    ...portLines(member),
    replace('external_links', links),
  ]
}

function networkLines({ project, host }: Plan, member: PlannedMember): string[] {
  const { attachments } = member
  const remaining = attachments.filter(([{ fate }]) => fate !== 'replaced')
  const [, written] =
    attachments.find(([{ key }]) => project.networks.get(key)?.name === host.network) ?? []
  const { aliases: _, ...settings } = written ?? {}
  const priorities = remaining.map(([, { priority = 0 }]) => priority)
  const priority = isPrimaryNetworkLocal(member, host)
    ? Math.min(0, ...priorities) - 1
    : Math.max(0, ...priorities) + 1
  const others = Object.fromEntries(remaining.map(([{ key }, attachment]) => [key, attachment]))
  return [replace('networks', { ...others, [ourKey]: { ...settings, priority } })]
}

/** If Docker saw an `ndots`, it would stop forwarding names without a dot. */
function resolverOptionLines({ host }: Plan, { service }: PlannedMember): string[] {
  const options = service.dns_opt ?? host.resolver.dns_opt
  const withoutNdots = options.filter((each) => !each.startsWith('ndots:'))
  // An empty list would bring the host's options back, so it gets one that changes nothing.
  const replacement = withoutNdots.length > 0 ? withoutNdots : ['attempts:2']
  return withoutNdots.length < options.length ? [replace('dns_opt', replacement)] : []
}

/** Keeps closed what the service's networks have kept closed. */
function portLines(member: PlannedMember): string[] {
  const { ports } = member.service
  if (!ports) return []
  if (isInternalOnly(member.declaration)) return [replace('ports', [])]
  const host_ip = hostBindingOf(member)
  if (!host_ip) return []
  return [
    replace(
      'ports',
      ports.map((port) => ({ host_ip, ...port })),
    ),
  ]
}
