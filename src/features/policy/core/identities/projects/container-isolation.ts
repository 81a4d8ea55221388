/** Derives who may call a container, and whom it may call, from its project, networks and labels. */

import {
  declarationOf,
  defaultNetworkOf,
  isConfined,
  isInternalOnly,
  type NetworkDeclaration,
  networksLabelKey,
  spanningNetworksOf,
} from '../../../../../core/addresses/declared-networks.ts'
import {
  type ContainerLeases,
  isPlaceholderLease,
  type Lease,
} from '../../../../../core/addresses/lease.ts'
import type { Workload } from '../../../../../core/addresses/workload.ts'
import type { Prefix } from '../../../../../core/ip/prefix.ts'
import {
  type AllowRule,
  type ContainerNetworkPolicy,
  type IngressOrEgressPolicy,
  type PolicyPeer,
  unrestrictedPolicy,
} from '../../allowed/network-policy.ts'
import { decodeProjectNameForDisplay, encodeProjectName } from './encoded-names.ts'
import { type AllowedClient, parsePolicyLabels } from './labels.ts'
import { encodeProjectAndContainerNames } from './member-list.ts'

/**
 * Creates the `PolicyPeer` values that say whom a rule allows. `project` matches all containers in a project, and
 * `named` matches all containers with a given name.
 */
export interface PeerFactory {
  project(word: string): PolicyPeer
  named(name: string): PolicyPeer
  network(name: string, defaultOfProject: string | undefined): PolicyPeer
  addresses(prefix: Prefix): PolicyPeer
}

const allowPublishedPorts: AllowRule = {
  peers: [{ kind: 'published' }],
  ports: 'all',
  by: 'its runtime',
}
export const openEgress = unrestrictedPolicy('projects limit only who calls a container')

export const displayNameOf = ({ naming, address }: Lease): string =>
  naming?.names[0] ?? address.text

export function isolationOf(
  leases: ContainerLeases,
  groups: PeerFactory,
  { isolatesProjects }: { readonly isolatesProjects: boolean },
): ContainerNetworkPolicy {
  const [lease] = leases
  const { workload = {} } = lease
  const project = encodeProjectName(workload)
  const own = [...(workload.labels ?? []), ...(workload.memberLabels ?? [])]
  const imageLabels = [...(workload.imageLabels ?? []), ...(workload.memberImageLabels ?? [])]
  const ignored = imageLabels.map(([key]) => key)
  const declaration = declarationOf(workload)
  const declared = declaration && policyOfNetworks(declaration, workload, groups)
  const egress = declared?.egress ?? openEgress
  const facts = { name: displayNameOf(lease), identity: identityOf(lease), egress, ignored }
  const ownRules = (): AllowRule[] =>
    declared?.ingress.rules?.slice() ?? [
      ...(project
        ? [{ peers: [groups.project(project)], ports: 'all', by: 'its project' } as const]
        : []),
      allowPublishedPorts,
    ]
  // Honour the image's `starling.allow` label only if the container has no Compose project. An image must never widen
  // access, and a container without a project accepts everything by default, so the label can only restrict access.
  const restrictingImageLabels =
    project || declared ? [] : imageLabels.filter(([key]) => key === 'starling.allow')
  const labels = parsePolicyLabels(
    own.some(([key]) => key === 'starling.allow') ? own : [...own, ...restrictingImageLabels],
  )
  if ('mistake' in labels)
    return {
      ...facts,
      ...labels,
      ingress: { rules: ownRules(), reason: `its label ${labels.mistake}` },
    }
  const { allowed, routes } = labels
  const hasLabel = allowed !== undefined || ignored.includes('starling.allow')
  const isInIsolatedProject = project !== undefined && isolatesProjects
  if (!declared && !hasLabel && !isInIsolatedProject) {
    const lacked = isolatesProjects ? 'no project' : 'no network of starling compose'
    return {
      ...facts,
      routes,
      ingress: unrestrictedPolicy(`it has ${lacked}, and no label starling.allow`),
    }
  }
  const rules = ownRules()
  for (const { client, ports } of allowed ?? [])
    rules.push({ peers: [peerOf(client, groups)], ports, by: 'its label starling.allow' })
  const reason =
    project && isInIsolatedProject
      ? `it belongs to the project ${decodeProjectNameForDisplay(project)}`
      : 'it has the label starling.allow'
  return { ...facts, routes, ingress: { rules, reason: declared?.ingress.reason ?? reason } }
}

/** As in Docker, a container with only internal networks has neither a way out nor published ports. */
function policyOfNetworks(
  declaration: NetworkDeclaration,
  workload: Workload,
  groups: PeerFactory,
): Record<'ingress' | 'egress', IngressOrEgressPolicy> {
  const names = spanningNetworksOf(declaration).map(({ name }) => name)
  const rules = names.map((name): AllowRule => {
    const isDefault = name === defaultNetworkOf(workload.project ?? '')
    const peer = groups.network(name, isDefault ? encodeProjectName(workload) : undefined)
    return { peers: [peer], ports: 'all', by: `the network ${name}` }
  })
  if (declaration.networks.length === 0) {
    const closed = { rules, reason: `its label ${networksLabelKey} names no network` }
    return { ingress: closed, egress: closed }
  }
  const reason = `a caller must share its network ${names.join(' or ')}`
  return {
    ingress: {
      rules: isInternalOnly(declaration) ? rules : [...rules, allowPublishedPorts],
      reason,
    },
    egress: isConfined(declaration)
      ? { rules, reason: `a server must share its internal network ${names.join(' or ')}` }
      : openEgress,
  }
}

export const identityOf = (lease: Lease): string => encodeProjectAndContainerNames(lease).join(' ')

/**
 * True once the container runtime has sent the container's labels, or if no labels are expected. Docker may send them
 * later than the container's name.
 */
export function isMetadataComplete(lease: ContainerLeases[0]): boolean {
  const { door } = lease.attachment
  return (
    lease.workload !== undefined ||
    (door !== 'cni' && door !== 'docker' && !isPlaceholderLease(lease))
  )
}

function peerOf(caller: AllowedClient['client'], peers: PeerFactory): PolicyPeer {
  if (typeof caller === 'object') return peers.addresses(caller)
  return caller === '*' ? { kind: 'anyone' } : peers.named(caller)
}
