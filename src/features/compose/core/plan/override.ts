/** Writes the override file that moves a project's services to starling's network. */

import { isInternalOnly, networksLabelKey } from '../../../../core/addresses/declared-networks.ts'
import { clusterNameserverByFamily } from '../../../../core/addresses/dns-names.ts'
import { linksToTheAgent } from './local-aliases.ts'
import {
  hostBindingOption,
  isPrimaryNetworkLocal,
  type Plan,
  type PlannedMember,
} from './networks.ts'
import { dependenciesOf } from './project.ts'

export interface OverrideScope {
  /** The services of this host. Compose must not learn of dependencies on any other. */
  readonly here: readonly string[]
  /** True if another tool creates the containers. They then get their links from the file. */
  readonly isPrinted: boolean
}

const ourKey = 'starling-cluster'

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
      ...(member ? memberLines(plan, member, scope) : []),
    ]
    return lines.length > 0
      ? [`  ${JSON.stringify(name)}:`, ...lines.map((line) => `    ${line}`)]
      : []
  })
  const networks = merge('networks', { [ourKey]: { name: host.network, external: true } })
  return [networks, services.length > 0 ? 'services:' : '', ...services, ''].join('\n')
}

// JSON is valid YAML. Compose has already doubled each `$` in the values that come from it.
const merge = (key: string, value: unknown): string => `${key}: ${JSON.stringify(value)}`
const replace = (key: string, value: object): string =>
  Object.keys(value).length > 0
    ? `${key}: !override ${JSON.stringify(value)}`
    : `${key}: !reset null`

function memberLines(plan: Plan, member: PlannedMember, { isPrinted }: OverrideScope): string[] {
  return [
    merge('labels', { [networksLabelKey]: JSON.stringify(member.declaration) }),
    ...networkLines(plan, member),
    replace('dns', resolversOf(plan, member)),
    ...resolverOptionLines(plan, member),
    ...portLines(member),
    replace('external_links', isPrinted ? linksToTheAgent(plan, member) : []),
  ]
}

function networkLines({ project, host }: Plan, member: PlannedMember): string[] {
  const { attachments } = member
  const remaining = attachments.filter(([{ fate }]) => fate !== 'replaced')
  const [, written] =
    attachments.find(([{ key }]) => project.networks.get(key)?.name === host.network) ?? []
  const { aliases: _, ...settings } = written ?? {}
  const priorities = remaining.map(([, { priority = 0 }]) => priority)
  const priority = isPrimaryNetworkLocal(member)
    ? Math.min(0, ...priorities) - 1
    : Math.max(0, ...priorities) + 1
  const others = Object.fromEntries(remaining.map(([{ key }, attachment]) => [key, attachment]))
  return [replace('networks', { ...others, [ourKey]: { ...settings, priority } })]
}

export function resolversOf({ host }: Plan, { attachments, ownDns }: PlannedMember): string[] {
  const [gateway = ''] = host.gateways
  // The cluster's address would follow the default route, which may be on another network.
  const agent = attachments.every(([{ fate }]) => fate === 'replaced')
    ? clusterNameserverByFamily[gateway.includes(':') ? 6 : 4].text
    : gateway
  return [agent, ...ownDns]
}

function resolverOptionLines({ host }: Plan, { service }: PlannedMember): string[] {
  const options = service.dns_opt ?? host.resolver.dns_opt
  const withoutNdots = options.filter((each) => !each.startsWith('ndots:'))
  // An empty list would bring the host's options back, so it gets one that changes nothing.
  const replacement = withoutNdots.length > 0 ? withoutNdots : ['attempts:2']
  return withoutNdots.length < options.length ? [replace('dns_opt', replacement)] : []
}

/** Keeps closed what the service's networks have kept closed. */
function portLines({ service: { ports }, declaration, attachments }: PlannedMember): string[] {
  if (!ports) return []
  if (isInternalOnly(declaration)) return [replace('ports', [])]
  const bindings = attachments
    .filter(([{ internal }]) => !internal)
    .map(([{ driver_opts }]) => driver_opts?.[hostBindingOption])
  if (!bindings.some(Boolean)) return []
  // The network with the default route decides, and before Docker 28 another one may now have that route.
  const [host_ip = '0.0.0.0'] = bindings
  return [
    replace(
      'ports',
      ports.map((port) => ({ host_ip, ...port })),
    ),
  ]
}
