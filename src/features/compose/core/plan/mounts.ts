/** The files that take the place of Docker's own in a member's containers. */

import { clusterDomain } from '../../../../core/addresses/dns-names.ts'
import { formatHostsFile, needsOwnHostsFile } from '../hosts-file.ts'
import { agentDomain, closingDomain } from '../search-domains.ts'
import { localDomainOfMember } from './local-aliases.ts'
import { isPrimaryNetworkLocal, type Plan, type PlannedMember } from './networks.ts'

export const mountTargets = { resolv: '/etc/resolv.conf', hosts: '/etc/hosts' } as const

export interface MountedFile {
  readonly kind: keyof typeof mountTargets
  readonly text: string
}

/** musl ignores a longer line. */
const lineLengthMax = 254

export function mountedFilesOf(
  plan: Plan,
  member: PlannedMember,
  { id, mac }: { readonly id: string; readonly mac: string | undefined },
): MountedFile[] {
  const { configs = [], secrets = [], uts } = member.service
  // `volumes_from` would hand the files to a container that lacks Docker's resolver.
  const isInherited = [...plan.project.services].some(
    ([name, { volumes_from = [] }]) =>
      volumes_from.some((each) => each.replace(/:.*/, '') === member.name) &&
      !plan.members.some((each) => each.name === name),
  )
  if (isInherited) return []
  const files: MountedFile[] = [{ kind: 'resolv', text: formatResolvConf(plan, member) }]
  const hasOurAddress = mac && !uts && !isPrimaryNetworkLocal(member, plan.host)
  if (needsOwnHostsFile(plan.host.dockerVersion) && hasOurAddress)
    files.push({ kind: 'hosts', text: formatHosts(plan, member, { id, mac }) })
  const ownTargets = [...configs, ...secrets].map(({ target }) => target)
  return files.filter(({ kind }) => !ownTargets.includes(mountTargets[kind]))
}

/** Docker does not see this file's `ndots`. If it did, it would stop forwarding names without a dot. */
export function formatResolvConf(plan: Plan, member: PlannedMember): string {
  const { dns_search, dns_opt } = { ...plan.host.resolver, ...member.service }
  const own = dns_search.filter((each) => each !== '.' && each !== clusterDomain)
  const search = ['search', agentDomain, localDomainOfMember(plan, member), ...own]
  const closed = [...search, closingDomain]
  const lines = [
    closed.join(' ').length <= lineLengthMax ? closed : search,
    ['nameserver', '127.0.0.11'],
    // With ndots:0, musl would ignore the search domains.
    ['options', ...dns_opt.filter((each) => each !== 'ndots:0')],
  ]
  return lines.flatMap((words) => (words.length > 1 ? `${words.join(' ')}\n` : [])).join('')
}

export function formatHosts(
  { host }: Plan,
  member: PlannedMember,
  { id, mac }: Record<'id' | 'mac', string>,
): string {
  const { extra_hosts = [], hostname, domainname } = member.service
  const extraHosts = extra_hosts.flatMap((entry) => {
    const [, name = '', address = ''] = /^(.*?)[=:](.*)$/.exec(entry) ?? []
    return (address === 'host-gateway' ? host.hostGateways : [address]).map(
      (each) => [name, each] as const,
    )
  })
  const name = [hostname ?? id.slice(0, 12), domainname].filter(Boolean).join('.')
  return formatHostsFile(extraHosts, { mac, name })
}
