/** Isolates containers by their projects and labels, and publishes the project and names of each local container. */

import {
  type ContainerLeases,
  isPlaceholderLease,
  type Lease,
} from '../../../core/addresses/lease.ts'
import type { Base, FeaturePartFactory } from '../../../core/feature-part.ts'
import { hasPublishedList } from '../../../core/lists/list-kind.ts'
import type { PublishedContainerList } from '../../../core/lists/own-list.ts'
import { allLinesOfList, type PagedList } from '../../../core/lists/pages.ts'
import type { Problem } from '../../../core/note.ts'
import { type NodeId, recordUnlessTombstone } from '../../../core/records/record.ts'
import type { RecordChange } from '../../../core/records/record-map.ts'
import type { AgentContext } from '../../../core/step/context.ts'
import { diffByIdentity } from '../../../core/step/difference.ts'
import { fastFlatMap } from '../../../core/step/memoized.ts'
import { legacyFieldForProjectMembers } from './fields.ts'
import type { AddressGroups } from './groups.ts'
import {
  type AllowRule,
  type ContainerIsolation,
  type PolicyPeer,
  unrestrictedPolicy,
} from './isolation.ts'
import { type AllowedClient, parseLabels, withoutClusterDomain } from './labels.ts'
import { HostsRunningLegacyAgent } from './legacy-hosts.ts'
import {
  encodeProjectAndContainerNames,
  formatProjectForOlderAgents,
  formatProjectMemberLines,
} from './member-list.ts'
import { projectMemberListDefinition } from './member-text.ts'
import { decodeProjectNameForDisplay, encodeProjectName } from './member-tokens.ts'
import { type AddressGroupReference, ProjectAddressGroups } from './members.ts'
import { NameCollisionDetector } from './name-collisions.ts'
import { PolicyEnforcer, type PolicySource } from './policy.ts'

export const createFeatureCore: FeaturePartFactory = (context, base) =>
  new PolicyEnforcer(context, base, new Projects(context, base))

interface Classified {
  readonly isolation: ContainerIsolation
  readonly uses: readonly AddressGroupReference[]
}

/**
 * Creates the `PolicyPeer` values that say whom a rule allows. `project` matches all containers in a project, and
 * `named` matches all containers with a given name.
 */
interface GroupPeers {
  project(word: string, dnsWord: string | undefined): PolicyPeer
  named(name: string): PolicyPeer
}

class Projects implements PolicySource {
  readonly mode = 'projects'
  readonly #context: AgentContext
  readonly #base: Base
  readonly #members: ProjectAddressGroups
  readonly #collisions: NameCollisionDetector
  readonly #earlier = new HostsRunningLegacyAgent()
  readonly #list: PublishedContainerList
  /**
   * Each container's isolation policy, as last computed. It is recomputed only if the container's leases have changed.
   */
  readonly #classified = new Map<ContainerLeases, Classified>()
  #containers: readonly ContainerLeases[] | undefined
  #areEarlierHostsChanged = false
  /** The names of the nodes on which network isolation between projects is off, by node id. */
  readonly #differing = new Map<NodeId, string>()
  /**
   * A fingerprint of this host's leases when the agent started, used to detect the first change to them. Undefined
   * once a lease has been granted or released.
   */
  #firstLeases: string | undefined

  constructor(context: AgentContext, base: Base) {
    const kind = projectMemberListDefinition((address) => base.cluster.subnetOf(address))
    this.#context = context
    this.#base = base
    this.#members = new ProjectAddressGroups(base)
    this.#collisions = new NameCollisionDetector(this.#members.index)
    this.#list = base.lists.own(kind)
    this.#list.isShownEmpty = true
    this.#collisions.ownLinesChanged({ added: allLinesOfList(this.#list.current), removed: [] })
    this.#firstLeases = leasesText(base.ipam.view().leases())
    base.lists.follow(kind, ({ node, after }) => {
      this.#update(node, after)
      context.wake('leases', 'host')
    })
  }

  get groups(): AddressGroups {
    return this.#members.groups
  }

  /**
   * True once the other nodes' lists of project members have arrived, or a local lease has changed. Until then, a
   * restarted agent leaves its previous run's policy rules in place.
   */
  get isKnown(): boolean {
    return this.#base.lists.isInSync || !this.#firstLeases
  }

  changed({ node, after }: RecordChange): boolean {
    this.#context.wake('leases')
    if (node === this.#context.config.self) return false
    const record = recordUnlessTombstone(after)
    if (record && !hasPublishedList(record, legacyFieldForProjectMembers))
      this.#differing.set(node, record.name)
    else this.#differing.delete(node)
    const isChanged = this.#earlier.update(node, record)
    this.#areEarlierHostsChanged ||= isChanged
    return isChanged
  }

  touched(): void {
    this.#members.touched()
  }

  classify(containers: readonly ContainerLeases[]): ContainerIsolation[] {
    if (containers !== this.#containers) this.#listMembers(containers)
    const before = this.#containers ?? []
    const outdated = this.#areEarlierHostsChanged
      ? before
      : diffByIdentity(before, containers).removed
    const ended = outdated.flatMap((leases) => this.#classified.get(leases)?.uses ?? [])
    for (const leases of outdated) this.#classified.delete(leases)
    this.#containers = containers
    this.#areEarlierHostsChanged = false
    const isolations = containers.map(
      (leases) => (this.#classified.get(leases) ?? this.#classifyOne(leases)).isolation,
    )
    // Release the old address group references only after acquiring the new ones, so that a group that is still needed
    // keeps its addresses.
    for (const use of ended) this.#members.release(use)
    return isolations
  }

  identityOf(lease: Lease): string | undefined {
    return isDescribed(lease) ? identityOf(lease) : undefined
  }

  fill(): void {
    this.#members.flush()
  }

  problems(): Problem[] {
    // Report the nodes that do not isolate projects. Skip the report while the `isolate` setting is postponed until
    // all nodes are ready, because a separate problem already lists those nodes.
    const nodes = this.#base.staged.isWaiting('isolate') ? [] : [...this.#differing.values()].sort()
    const hasDns = this.#base.offered.names !== undefined
    const { leftOut } = this.#list
    return [
      ...(nodes.length > 0 ? [{ code: 'isolation-differs', nodes, isOnHere: true } as const] : []),
      ...(leftOut > 0 ? [{ code: 'members-left-out', names: leftOut } as const] : []),
      ...(hasDns ? this.#collisions.all() : []).map(
        (each) => ({ code: 'names-collide', ...each }) as const,
      ),
    ]
  }

  find(name: string): ReturnType<ProjectAddressGroups['find']> {
    return this.#members.find(withoutClusterDomain(name))
  }

  #classifyOne(leases: ContainerLeases): Classified {
    const uses: AddressGroupReference[] = []
    const peerOf = (use: AddressGroupReference): PolicyPeer => {
      uses.push(use)
      return { kind: 'group', group: use.group }
    }
    const isolation = isolationOf(leases, this.#earlier, {
      project: (word, dnsWord) => peerOf(this.#members.useProject(word, dnsWord)),
      named: (name) => peerOf(this.#members.useName(name)),
    })
    const classified = { isolation, uses }
    this.#classified.set(leases, classified)
    return classified
  }

  #listMembers(containers: readonly ContainerLeases[]): void {
    if (this.#firstLeases && this.#firstLeases !== leasesText(this.#base.ipam.view().leases()))
      this.#firstLeases = undefined
    const change = this.#list.set(fastFlatMap(containers, formatProjectMemberLines))
    // If a container was removed, publish with the highest priority (`stop`). Removals are urgent, because other hosts
    // keep accepting traffic from the container's address until they receive the updated list.
    this.#list.publish(change.removed.length > 0 ? 'stop' : 'start')
    this.#update(this.#context.config.self, this.#list.current)
    this.#collisions.ownLinesChanged(change)
  }

  #update(node: NodeId, list: PagedList): void {
    this.#collisions.pagesChanged(this.#members.update(node, list))
  }
}

const leasesText = (leases: readonly Lease[]): string =>
  leases.map(({ address, sinceMs }) => `${address.text} ${sinceMs}`).join()

const published: AllowRule = { peers: [{ kind: 'published' }], ports: 'all', by: 'its runtime' }
const egress = unrestrictedPolicy('projects limit only who calls a container')

function isolationOf(
  leases: ContainerLeases,
  earlier: HostsRunningLegacyAgent,
  groups: GroupPeers,
): ContainerIsolation {
  const [lease] = leases
  const { workload = {} } = lease
  const name = lease.naming?.names[0] ?? lease.address.text
  if (!leases.every(isDescribed)) {
    const ingress = { rules: [], reason: 'its runtime has not described it' }
    return { name, identity: undefined, ingress, egress }
  }
  const project = encodeProjectName(workload)
  const { labels: own = [], imageLabels = [] } = workload
  const ignored = imageLabels.map(([key]) => key)
  const facts = { name, identity: identityOf(lease), egress, ignored }
  const rules: AllowRule[] = [published]
  if (project) {
    const peers = [groups.project(project, formatProjectForOlderAgents(lease))]
    rules.unshift({ peers, ports: 'all', by: 'its project' })
    if (!formatProjectForOlderAgents(lease)) rules.push(...earlier.rules)
  }
  // Honour the image's `starling.allow` label only if the container has no project. Image labels must never grant
  // access. A container without a project is open by default, so the label can only restrict it.
  const closing = project ? [] : imageLabels.filter(([key]) => key === 'starling.allow')
  const labels = parseLabels(
    own.some(([key]) => key === 'starling.allow') ? own : [...own, ...closing],
  )
  if ('mistake' in labels)
    return { ...facts, ...labels, ingress: { rules, reason: `its label ${labels.mistake}` } }
  const { allowed, routes } = labels
  if (!project && !allowed)
    return {
      ...facts,
      routes,
      ingress: unrestrictedPolicy('it has no project, and no label starling.allow'),
    }
  for (const { caller, ports } of allowed ?? [])
    rules.push({ peers: [peerOf(caller, groups)], ports, by: 'its label starling.allow' })
  const reason = project
    ? `it belongs to the project ${decodeProjectNameForDisplay(project)}`
    : 'it has the label starling.allow'
  return { ...facts, routes, ingress: { rules, reason } }
}

const identityOf = (lease: Lease): string => encodeProjectAndContainerNames(lease).join(' ')

/**
 * True if the runtime has supplied the container's metadata (`workload`), or if no metadata is expected. Knowing the
 * container's name does not count, because Docker may send the name before the labels.
 */
function isDescribed(lease: ContainerLeases[0]): boolean {
  const { door } = lease.attachment
  return (
    lease.workload !== undefined ||
    (door !== 'cni' && door !== 'docker' && !isPlaceholderLease(lease))
  )
}

function peerOf(caller: AllowedClient['caller'], peers: GroupPeers): PolicyPeer {
  if (typeof caller === 'object')
    return { kind: 'blocks', blocks: [{ prefix: caller, except: [] }] }
  return caller === '*' ? { kind: 'anyone' } : peers.named(caller)
}
