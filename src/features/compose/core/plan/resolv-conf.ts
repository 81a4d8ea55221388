/** Decides whom a member asks for names, and with which search domains. */

import {
  clusterDomain,
  clusterNameserverByFamily,
  markSearchDomain,
} from '../../../../core/addresses/dns-names.ts'
import { parseAddress } from '../../../../core/ip/address.ts'
import { containsAddress } from '../../../../core/ip/prefix.ts'
import { isInProject, type Plan, type PlannedMember } from './networks.ts'

/** Returns the servers to which Docker forwards: ours, and then the service's own. */
export function resolversOf({ host }: Plan, { attachments, ownDns }: PlannedMember): string[] {
  const [gateway = ''] = host.gateways
  // The cluster's address would follow the default route, which may be on another network.
  const ours = attachments.every(([{ fate }]) => fate === 'replaced')
    ? clusterNameserverByFamily[gateway.includes(':') ? 6 : 4].text
    : gateway
  return [ours, ...ownDns]
}

/** Returns the service's own resolvers, unless the container may have another way to them than its host, such as a VPN. */
export function forwardedServersOf(
  { project, host }: Plan,
  { ownDns, attachments, service: { privileged, cap_add = [] } }: PlannedMember,
): readonly string[] | undefined {
  const isContainer = (text: string) =>
    isInProject(text, project) ||
    [parseAddress(text) ?? []]
      .flat()
      .some((each) => host.pools.some((pool) => containsAddress(pool, each)))
  const hasOwnRoutes =
    privileged ||
    cap_add.some((each) => /^(CAP_)?(NET_ADMIN|ALL)$/i.test(each)) ||
    attachments.some(([{ keepsRoute }]) => keepsRoute)
  return ownDns.length === 0 || hasOwnRoutes || ownDns.some(isContainer) ? undefined : ownDns
}

export function searchDomainsOf({ host }: Plan, { service }: PlannedMember): string[] {
  const written = (service.dns_search ?? host.resolver.dns_search).filter(
    (each) => each !== '.' && each !== clusterDomain,
  )
  // Without a list, glibc and Go search the domain of the host name.
  const [, implied] = /\.(.+)/.exec(service.hostname ?? '') ?? []
  return (written.length === 0 && implied ? [implied] : written).map(markSearchDomain)
}

export function formatResolvConf(plan: Plan, member: PlannedMember): string {
  const options = member.service.dns_opt ?? plan.host.resolver.dns_opt
  // Only Docker knows the containers of Swarm's network, and can ask a resolver from within the container.
  const asksDocker =
    (member.ownDns.length > 0 && !forwardedServersOf(plan, member)) ||
    member.attachments.some(([{ fate, driver }]) => fate === 'local' && driver === 'overlay')
  const lines = [
    ['nameserver', asksDocker ? '127.0.0.11' : resolversOf(plan, member)[0]],
    ['search', ...searchDomainsOf(plan, member)],
    // As in Docker's own file.
    [
      'options',
      ...options,
      ...(options.some((each) => each.startsWith('ndots:')) ? [] : ['ndots:0']),
    ],
  ]
  const comment =
    "# From starling. The capital in a search domain keeps a LAN's machine from taking a container's name."
  return [comment, ...lines.flatMap((words) => (words.length > 1 ? words.join(' ') : [])), ''].join(
    '\n',
  )
}
