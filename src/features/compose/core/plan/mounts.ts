/** The files that take the place of Docker's own in a member's containers. */

import { formatHostsFile, needsOwnHostsFile } from '../hosts-file.ts'
import { isPrimaryNetworkLocal, type Plan, type PlannedMember } from './networks.ts'
import { formatResolvConf } from './resolv-conf.ts'

export const mountTargets = { resolv: '/etc/resolv.conf', hosts: '/etc/hosts' } as const

export interface MountedFile {
  readonly kind: keyof typeof mountTargets
  readonly text: string
}

export function mountedFilesOf(
  plan: Plan,
  member: PlannedMember,
  { id, mac }: { readonly id: string; readonly mac: string | undefined },
): MountedFile[] {
  const { configs = [], secrets = [], uts } = member.service
  // `volumes_from` would hand the files to a container that is not on starling's network.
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
