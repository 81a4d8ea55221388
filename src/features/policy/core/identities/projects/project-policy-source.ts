/** Isolates containers by their projects and labels, and publishes the project and names of each local container. */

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
import type {
  Base,
  FeatureStateMachineFactory,
} from '../../../../../core/agent/feature-state-machine.ts'
import { allLinesOfList, type PagedList } from '../../../../../core/lists/pages.ts'
import type { PublishedContainerList } from '../../../../../core/lists/published-container-list.ts'
import {
  type NodeId,
  publishesContainerList,
  recordUnlessTombstone,
} from '../../../../../core/records/record.ts'
import type { RecordChange } from '../../../../../core/records/record-map.ts'
import type { AgentContext } from '../../../../../core/step/agent-context.ts'
import { diffByIdentity } from '../../../../../core/step/diff-by-identity.ts'
import { fastFlatMap } from '../../../../../core/step/memoized.ts'
import type { Problem } from '../../../../../core/vocabulary/note.ts'
import type { AddressGroups } from '../../allowed/address-groups.ts'
import {
  type AllowRule,
  type ContainerNetworkPolicy,
  type IngressOrEgressPolicy,
  type PolicyPeer,
  unrestrictedPolicy,
} from '../../allowed/network-policy.ts'
import { memberListName } from '../../fields.ts'
import { PolicyEnforcer, type PolicySource } from '../../policy-enforcer.ts'
import { CachedMemberGuard } from './cached-member-guard.ts'
import { decodeProjectNameForDisplay, encodeProjectName } from './encoded-names.ts'
import { type AllowedClient, parsePolicyLabels, withoutClusterDomain } from './labels.ts'
import { encodeProjectAndContainerNames, serializeProjectMember } from './member-list.ts'
import { NameCollisionDetector } from './name-collision-detector.ts'
import { type AddressGroupReference, ProjectAddressGroups } from './project-address-groups.ts'

export const createStateMachine: FeatureStateMachineFactory = (context, base) =>
  new PolicyEnforcer(context, base, new ProjectPolicySource(context, base))

interface ComputedIsolation {
  readonly isolation: ContainerNetworkPolicy
  readonly groupReferences: readonly AddressGroupReference[]
}

/**
 * Creates the `PolicyPeer` values that say whom a rule allows. `project` matches all containers in a project, and
 * `named` matches all containers with a given name.
 */
interface PeerFactory {
  project(word: string): PolicyPeer
  named(name: string): PolicyPeer
  network(name: string, defaultOfProject: string | undefined): PolicyPeer
}

class ProjectPolicySource implements PolicySource {
  readonly mode = 'projects'
  readonly #context: AgentContext
  readonly #base: Base
  readonly #cachedMembers: CachedMemberGuard
  readonly #members: ProjectAddressGroups
  readonly #collisions: NameCollisionDetector
  readonly #list: PublishedContainerList
  /**
   * Each container's isolation policy, as last computed. It is recomputed only if the container's leases have changed.
   */
  readonly #isolationCache = new Map<ContainerLeases, ComputedIsolation>()
  #containers: readonly ContainerLeases[] | undefined
  /** The names of the nodes on which network isolation between projects is off, by node id. */
  readonly #nodesWithoutIsolation = new Map<NodeId, string>()
  /**
   * A fingerprint of this host's leases when the agent started, used to detect the first change to them. Undefined
   * once a lease has been granted or released.
   */
  #initialLeaseFingerprint: string | undefined

  constructor(context: AgentContext, base: Base) {
    this.#context = context
    this.#base = base
    this.#cachedMembers = new CachedMemberGuard(context, base)
    this.#members = new ProjectAddressGroups(base, this.#cachedMembers)
    this.#collisions = new NameCollisionDetector(this.#members.index)
    this.#list = base.lists.openOwnList(memberListName)
    this.#list.isPublishedWhenEmpty = true
    this.#collisions.applyLocalChanges({ added: allLinesOfList(this.#list.current), removed: [] })
    this.#initialLeaseFingerprint = fingerprintLeases(base.ipam.view().leases())
    base.lists.subscribe(memberListName, ({ node, after }) => {
      this.#updateMemberList(node, after)
      context.wake('leases', 'host')
    })
  }

  get groups(): AddressGroups {
    return this.#members.groups
  }

  /**
   * True once a restarted agent should replace its previous run's rules: either the other nodes' container lists have
   * arrived, or a local container has changed and made the old rules wrong.
   */
  get isKnown(): boolean {
    return this.#base.lists.isInSync || !this.#initialLeaseFingerprint
  }

  handleRecordChange(change: RecordChange): void {
    const { node, after } = change
    this.#context.wake('leases')
    this.#cachedMembers.handleRecordChange(change)
    if (node === this.#context.config.self) return
    const record = recordUnlessTombstone(after)
    if (record && !publishesContainerList(record, memberListName))
      this.#nodesWithoutIsolation.set(node, record.name)
    else this.#nodesWithoutIsolation.delete(node)
  }

  handleTopologyChange(): void {
    this.#members.handleOwnershipChange()
  }

  computePolicies(containers: readonly ContainerLeases[]): ContainerNetworkPolicy[] {
    if (containers !== this.#containers) this.#publishMembers(containers)
    const before = this.#containers ?? []
    const outdated = diffByIdentity(before, containers).removed
    const ended = outdated.flatMap(
      (leases) => this.#isolationCache.get(leases)?.groupReferences ?? [],
    )
    for (const leases of outdated) this.#isolationCache.delete(leases)
    this.#containers = containers
    const isolations = containers.map(
      (leases) => (this.#isolationCache.get(leases) ?? this.#computeIsolation(leases)).isolation,
    )
    // Release the old address groups only after `#computeIsolation` has acquired the new ones, so that the reference
    // count of a group that is still needed never drops to zero.
    for (const use of ended) this.#members.release(use)
    return isolations
  }

  identityOf(lease: Lease): string | undefined {
    return isMetadataComplete(lease) ? identityOf(lease) : undefined
  }

  updateGroups(): void {
    this.#members.flush()
  }

  problems(): Problem[] {
    // Report the nodes that have isolation turned off. Skip this while isolation is being rolled out, because the
    // rollout already reports those nodes.
    const nodes = this.#base.staged.isWaiting('isolate')
      ? []
      : [...this.#nodesWithoutIsolation.values()].sort()
    const hasDns = this.#base.featureViews.names !== undefined
    const { omittedCount } = this.#list
    return [
      ...(nodes.length > 0 ? [{ code: 'isolation-differs', nodes, isOnHere: true } as const] : []),
      ...(omittedCount > 0 ? [{ code: 'members-left-out', names: omittedCount } as const] : []),
      ...(hasDns ? this.#collisions.findCollisions() : []).map(
        (each) => ({ code: 'names-collide', ...each }) as const,
      ),
    ]
  }

  find(name: string): ReturnType<ProjectAddressGroups['find']> {
    return this.#members.find(withoutClusterDomain(name))
  }

  #computeIsolation(leases: ContainerLeases): ComputedIsolation {
    const groupReferences: AddressGroupReference[] = []
    const peerOf = (use: AddressGroupReference): PolicyPeer => {
      groupReferences.push(use)
      return { kind: 'group', group: use.group }
    }
    const peers: PeerFactory = {
      project: (word) => peerOf(this.#members.acquireProjectGroup(word)),
      named: (name) => peerOf(this.#members.acquireNameGroup(name)),
      network: (name, project) => peerOf(this.#members.acquireNetworkGroup(name, project)),
    }
    const isolation = leases.every(isMetadataComplete)
      ? isolationOf(leases, peers)
      : this.#isolationBeforeDescription(leases)
    const classified = { isolation, groupReferences }
    this.#isolationCache.set(leases, classified)
    return classified
  }

  #isolationBeforeDescription([lease]: ContainerLeases): ContainerNetworkPolicy {
    const reason = 'its runtime has not described it'
    const mayBeInternal =
      lease.attachment.door !== 'cni' &&
      this.#base.featureViews.declaredNetworks?.expectedKindOf(lease) === 'internal'
    return {
      name: displayNameOf(lease),
      identity: undefined,
      ingress: { rules: [], reason },
      egress: mayBeInternal ? { rules: [], reason } : openEgress,
    }
  }

  #publishMembers(containers: readonly ContainerLeases[]): void {
    if (
      this.#initialLeaseFingerprint &&
      this.#initialLeaseFingerprint !== fingerprintLeases(this.#base.ipam.view().leases())
    )
      this.#initialLeaseFingerprint = undefined
    const change = this.#list.set(fastFlatMap(containers, serializeProjectMember))
    // Publish removals urgently, because other hosts keep trusting a stopped container's address until they get the
    // update.
    this.#list.publish(change.removed.length > 0 ? 'urgent' : 'normal')
    this.#updateMemberList(this.#context.config.self, this.#list.current)
    this.#collisions.applyLocalChanges(change)
  }

  #updateMemberList(node: NodeId, list: PagedList): void {
    this.#collisions.markPagesStale(this.#members.update(node, list))
  }
}

const fingerprintLeases = (leases: readonly Lease[]): string =>
  leases.map(({ address, sinceMs }) => `${address.text} ${sinceMs}`).join()

const allowPublishedPorts: AllowRule = {
  peers: [{ kind: 'published' }],
  ports: 'all',
  by: 'its runtime',
}
const openEgress = unrestrictedPolicy('projects limit only who calls a container')

const displayNameOf = ({ naming, address }: Lease): string => naming?.names[0] ?? address.text

function isolationOf(leases: ContainerLeases, groups: PeerFactory): ContainerNetworkPolicy {
  const [lease] = leases
  const { workload = {} } = lease
  const project = encodeProjectName(workload)
  const { labels: own = [], imageLabels = [] } = workload
  const ignored = imageLabels.map(([key]) => key)
  const declaration = declarationOf(workload)
  const declared = declaration && policyOfNetworks(declaration, workload, groups)
  const egress = declared?.egress ?? openEgress
  const facts = { name: displayNameOf(lease), identity: identityOf(lease), egress, ignored }
  const rules: AllowRule[] = [...(declared?.ingress.rules ?? [allowPublishedPorts])]
  if (project && !declared)
    rules.unshift({ peers: [groups.project(project)], ports: 'all', by: 'its project' })
  // Honour the image's `starling.allow` label only if the container has no Compose project. An image must never widen
  // access, and a container without a project accepts everything by default, so the label can only restrict access.
  const restrictingImageLabels =
    project || declared ? [] : imageLabels.filter(([key]) => key === 'starling.allow')
  const labels = parsePolicyLabels(
    own.some(([key]) => key === 'starling.allow') ? own : [...own, ...restrictingImageLabels],
  )
  if ('mistake' in labels)
    return { ...facts, ...labels, ingress: { rules, reason: `its label ${labels.mistake}` } }
  const { allowed, routes } = labels
  if (!project && !declared && !allowed)
    return {
      ...facts,
      routes,
      ingress: unrestrictedPolicy('it has no project, and no label starling.allow'),
    }
  for (const { client, ports } of allowed ?? [])
    rules.push({ peers: [peerOf(client, groups)], ports, by: 'its label starling.allow' })
  const reason = project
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

const identityOf = (lease: Lease): string => encodeProjectAndContainerNames(lease).join(' ')

/**
 * True once the container runtime has sent the container's labels, or if no labels are expected. Docker may send them
 * later than the container's name.
 */
function isMetadataComplete(lease: ContainerLeases[0]): boolean {
  const { door } = lease.attachment
  return (
    lease.workload !== undefined ||
    (door !== 'cni' && door !== 'docker' && !isPlaceholderLease(lease))
  )
}

function peerOf(caller: AllowedClient['client'], peers: PeerFactory): PolicyPeer {
  if (typeof caller === 'object')
    return { kind: 'blocks', blocks: [{ prefix: caller, except: [] }] }
  return caller === '*' ? { kind: 'anyone' } : peers.named(caller)
}
