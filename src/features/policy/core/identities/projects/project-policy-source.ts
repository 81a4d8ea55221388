/** Keeps the isolation of this host's containers up to date with the members that every host publishes, this one included. */

import {
  type ContainerLeases,
  isPlaceholderLease,
  type Lease,
} from '../../../../../core/addresses/lease.ts'
import type {
  Base,
  FeatureStateMachineFactory,
} from '../../../../../core/agent/feature-state-machine.ts'
import { overlaps } from '../../../../../core/ip/prefix.ts'
import { allLinesOfList, emptyPagedList, type PagedList } from '../../../../../core/lists/pages.ts'
import type { PublishedContainerList } from '../../../../../core/lists/published-container-list.ts'
import {
  type NodeId,
  publishesContainerList,
  recordUnlessTombstone,
} from '../../../../../core/records/record.ts'
import type { RecordChange } from '../../../../../core/records/record-map.ts'
import type { AgentContext } from '../../../../../core/step/agent-context.ts'
import { invariant } from '../../../../../core/step/invariant.ts'
import { fastFlatMap } from '../../../../../core/step/memoized.ts'
import type { FeatureEvent } from '../../../../../core/vocabulary/event.ts'
import type { Problem } from '../../../../../core/vocabulary/note.ts'
import { composeListName } from '../../../../offers.ts'
import type { AddressGroups } from '../../allowed/address-groups.ts'
import {
  type ContainerNetworkPolicy,
  type PolicyPeer,
  unrestrictedPolicy,
} from '../../allowed/network-policy.ts'
import { asksForProjects, memberListNames } from '../../fields.ts'
import { PolicyEnforcer } from '../../policy-enforcer.ts'
import type { PolicySource } from '../../policy-source.ts'
import { isolationSetName } from '../../rules/connection-rules.ts'
import { policyTable } from '../../table.ts'
import { AdmittedNames, anyContainerKey } from './admitted-names.ts'
import { CachedMemberGuard } from './cached-member-guard.ts'
import {
  displayNameOf,
  identityOf,
  isMetadataComplete,
  isolationOf,
  openEgress,
  type PeerFactory,
} from './container-isolation.ts'
import { withoutClusterDomain } from './labels.ts'
import { serializeProjectMember } from './member-list.ts'
import { membersInComposeList } from './members-in-compose-list.ts'
import { NameCollisionDetector } from './name-collision-detector.ts'
import { type AddressGroupReference, ProjectAddressGroups } from './project-address-groups.ts'

type Setting = 'declared' | 'projects'

export const stateMachineFor =
  (setting: Setting): FeatureStateMachineFactory =>
  (context, base) =>
    new PolicyEnforcer(context, base, new ProjectPolicySource(context, base, setting))

interface ComputedIsolation {
  readonly isolation: ContainerNetworkPolicy
  readonly groupReferences: readonly AddressGroupReference[]
  /** True if a label admits addresses in the pool, which may be those of any container. */
  readonly admitsByAddress: boolean
}

class ProjectPolicySource implements PolicySource {
  readonly mode = 'projects'
  readonly setting: Setting
  readonly #context: AgentContext
  readonly #base: Base
  readonly #cachedMembers: CachedMemberGuard
  readonly #members: ProjectAddressGroups
  readonly #collisions: NameCollisionDetector
  readonly #list: PublishedContainerList
  /** Undefined with `isolate: projects`, where every node has rules anyway. */
  readonly #admitted: AdmittedNames | undefined
  /** True from the moment when this node first needs the other nodes' lists. */
  #followsLists = false
  /**
   * Each container's isolation policy, as last computed. It is recomputed only if the container's leases have changed.
   */
  readonly #isolationCache = new Map<ContainerLeases, ComputedIsolation>()
  /** What has changed since the last `update`. */
  readonly #added = new Set<ContainerLeases>()
  readonly #removed = new Set<ContainerLeases>()
  #hasPublished = false
  /** What `#isolationCache` was computed with. */
  #premises = { isolatesProjects: false, expectsLabel: false }
  #expectsLabel = false
  /** How many of the containers in `#isolationCache` are isolated, and how many admit addresses in the pool. */
  readonly #counts = { isolated: 0, admittingByAddress: 0 }
  /** The other nodes on which `isolate: projects` is in effect. */
  readonly #nodesIsolatingProjects = new Set<NodeId>()
  /** The names of the nodes on which network isolation between projects is off, by node id. */
  readonly #nodesWithoutIsolation = new Map<NodeId, string>()
  /**
   * A fingerprint of this host's leases when the agent started, used to detect the first change to them. Undefined
   * once a lease has been granted or released.
   */
  #initialLeaseFingerprint: string | undefined

  constructor(context: AgentContext, base: Base, setting: Setting) {
    this.setting = setting
    this.#context = context
    this.#base = base
    this.#cachedMembers = new CachedMemberGuard(context, base)
    this.#members = new ProjectAddressGroups(base, this.#cachedMembers)
    this.#collisions = new NameCollisionDetector(this.#members.index)
    this.#list = base.lists.openOwnList(memberListNames[setting])
    this.#list.isPublishedWhenEmpty = true
    this.#collisions.applyLocalChanges({ added: allLinesOfList(this.#list.current), removed: [] })
    this.#initialLeaseFingerprint = fingerprintLeases(base.ipam.view().leases())
    base.ipam.watchContainers(({ before, after }) => {
      if (before && !this.#added.delete(before)) this.#removed.add(before)
      if (after) this.#added.add(after)
    })
    if (setting === 'declared')
      this.#admitted = new AdmittedNames(base, () => context.wake('leases'))
    else this.#followLists()
  }

  /** A node without the setting follows the others, because its settings may come from an old invitation. */
  get isolatesProjects(): boolean {
    return this.setting === 'projects'
      ? !this.#base.staged.isWaiting('isolate')
      : this.#nodesIsolatingProjects.size > 0
  }

  get needsRules(): boolean {
    return (
      this.isolatesProjects ||
      this.#counts.isolated > 0 ||
      this.#admitted?.includesAnyOf(this.#list.current) === true
    )
  }

  get isOutdated(): boolean {
    const { isolatesProjects, expectsLabel } = this.#premises
    return isolatesProjects !== this.isolatesProjects || expectsLabel !== this.#expectsLabel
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

  handle(event: FeatureEvent): boolean {
    if (event.type === 'access-labels-seen') this.#expectsLabel = event.isPresent
    return this.isOutdated
  }

  handleRecordChange(change: RecordChange): void {
    const { node, after } = change
    this.#context.wake('leases')
    this.#cachedMembers.handleRecordChange(change)
    if (node === this.#context.config.self) return
    const record = recordUnlessTombstone(after)
    const names = Object.values(memberListNames)
    if (record && !names.some((name) => publishesContainerList(record, name)))
      this.#nodesWithoutIsolation.set(node, record.name)
    else this.#nodesWithoutIsolation.delete(node)
    const isStaged = record?.staged?.some(({ setting }) => setting === 'isolate')
    if (record && asksForProjects(record) && !isStaged) this.#nodesIsolatingProjects.add(node)
    else this.#nodesIsolatingProjects.delete(node)
  }

  handleTopologyChange(): void {
    this.#members.handleOwnershipChange()
  }

  update(): void {
    const { isOutdated } = this
    const outdated = [...(isOutdated ? this.#isolationCache.keys() : this.#removed)]
    const fresh = isOutdated ? this.#base.ipam.containers : [...this.#added]
    this.#publishMembers([...this.#added, ...this.#removed])
    this.#added.clear()
    this.#removed.clear()
    this.#premises = { isolatesProjects: this.isolatesProjects, expectsLabel: this.#expectsLabel }
    const ended = outdated.flatMap((leases) => this.#forgetIsolation(leases))
    for (const leases of fresh) this.#computeIsolation(leases)
    // Release the old address groups only after `#computeIsolation` has acquired the new ones, so that the reference
    // count of a group that is still needed never drops to zero.
    for (const use of ended) this.#members.release(use)
    if (this.#counts.isolated > 0) this.#followLists()
    this.#admitted?.publish([
      ...this.#members.admittedNames,
      ...(this.#counts.admittingByAddress > 0 ? [anyContainerKey] : []),
    ])
  }

  computePolicies(containers: readonly ContainerLeases[]): ContainerNetworkPolicy[] {
    return containers.map((leases) => {
      const computed = this.#isolationCache.get(leases)
      invariant(computed !== undefined, '`update` has seen every container')
      return computed.isolation
    })
  }

  identityOf(lease: Lease): string | undefined {
    return isMetadataComplete(lease) ? identityOf(lease) : undefined
  }

  updateGroups(): void {
    this.#members.flush()
  }

  problems(): Problem[] {
    // A rollout reports those nodes itself.
    const nodes = this.isolatesProjects ? [...this.#nodesWithoutIsolation.values()].sort() : []
    const hasDns = this.#base.featureViews.names !== undefined
    const { omittedCount } = this.#list
    return [
      ...(nodes.length > 0 ? [{ code: 'isolation-differs', nodes, isOnHere: true } as const] : []),
      ...(omittedCount > 0 ? [{ code: 'members-left-out', names: omittedCount } as const] : []),
      ...(hasDns && this.isolatesProjects ? this.#collisions.findCollisions() : []).map(
        (each) => ({ code: 'names-collide', ...each }) as const,
      ),
    ]
  }

  find(name: string): ReturnType<ProjectAddressGroups['find']> {
    return this.#members.find(withoutClusterDomain(name))
  }

  #computeIsolation(leases: ContainerLeases): void {
    const groupReferences: AddressGroupReference[] = []
    const peerOf = (use: AddressGroupReference): PolicyPeer => {
      groupReferences.push(use)
      return { kind: 'group', group: use.group }
    }
    let admitsByAddress = false
    const peers: PeerFactory = {
      addresses: (prefix) => {
        admitsByAddress ||= this.#context.config.pools.some((pool) => overlaps(pool.prefix, prefix))
        return { kind: 'blocks', blocks: [{ prefix, except: [] }] }
      },
      project: (word) => peerOf(this.#members.acquireProjectGroup(word)),
      named: (name) => peerOf(this.#members.acquireNameGroup(name)),
      network: (name, project) => peerOf(this.#members.acquireNetworkGroup(name, project)),
    }
    const isolation = leases.every(isMetadataComplete)
      ? isolationOf(leases, peers, this.#premises)
      : this.#isolationBeforeDescription(leases)
    const computed = { isolation, groupReferences, admitsByAddress }
    this.#isolationCache.set(leases, computed)
    this.#count(computed, 1)
  }

  /** Returns the references that the caller must release. */
  #forgetIsolation(leases: ContainerLeases): readonly AddressGroupReference[] {
    const computed = this.#isolationCache.get(leases)
    this.#isolationCache.delete(leases)
    if (computed) this.#count(computed, -1)
    return computed?.groupReferences ?? []
  }

  #count({ isolation, admitsByAddress }: ComputedIsolation, by: 1 | -1): void {
    if (isolation.ingress.rules) this.#counts.isolated += by
    if (admitsByAddress) this.#counts.admittingByAddress += by
  }

  #isolationBeforeDescription([lease]: ContainerLeases): ContainerNetworkPolicy {
    const reason = 'its runtime has not described it'
    const { isolatesProjects, expectsLabel } = this.#premises
    const isOfCni = lease.attachment.door === 'cni'
    const kind =
      (!isOfCni && this.#base.featureViews.declaredNetworks?.expectedKindOf(lease)) || 'plain'
    const mayBeIsolated =
      isolatesProjects || kind !== 'plain' || (expectsLabel && !isOfCni) || this.#wasIsolated(lease)
    return {
      name: displayNameOf(lease),
      identity: undefined,
      ingress: mayBeIsolated ? { rules: [], reason } : unrestrictedPolicy(reason),
      egress: kind === 'internal' ? { rules: [], reason } : openEgress,
    }
  }

  /** After the loss of the leases, only the kernel's rules tell which of the running containers are isolated. */
  #wasIsolated(lease: Lease): boolean {
    const { family, text } = lease.address
    const sets = this.#base.tablesAtStart?.get(policyTable.name)
    const isolated = [...(sets?.get(isolationSetName('ingress', family)) ?? [])]
    // nft lists the word `counter` after each address.
    return isPlaceholderLease(lease) && isolated.some((each) => each.split(' ')[0] === text)
  }

  /** Indexing the containers of all nodes takes memory, which a node that isolates nothing can save. */
  #followLists(): void {
    if (this.#followsLists) return
    this.#followsLists = true
    const { projects, declared } = memberListNames
    const inOrderOfPreference = [projects, declared, composeListName].map((name) => ({
      name,
      byNode: new Map<NodeId, PagedList>(),
    }))
    for (const { name, byNode } of inOrderOfPreference)
      this.#base.lists.subscribe(name, ({ node, after }) => {
        if (after.size > 0) byNode.set(node, after)
        else byNode.delete(node)
        const best = inOrderOfPreference.find((each) => each.byNode.has(node))
        const list = best?.byNode.get(node) ?? emptyPagedList
        this.#updateMemberList(
          node,
          best?.name === composeListName ? membersInComposeList(list) : list,
        )
        this.#context.wake('leases', 'host')
      })
  }

  #publishMembers(changed: readonly ContainerLeases[]): void {
    // Leases that end before the first call, as after a reboot, never appear in `changed`.
    if (
      (changed.length > 0 || !this.#hasPublished) &&
      this.#initialLeaseFingerprint &&
      this.#initialLeaseFingerprint !== fingerprintLeases(this.#base.ipam.view().leases())
    )
      this.#initialLeaseFingerprint = undefined
    // The first call replaces the list of the agent's previous run.
    if (this.#hasPublished && fastFlatMap(changed, serializeProjectMember).length === 0) return
    this.#hasPublished = true
    const change = this.#list.set(fastFlatMap(this.#base.ipam.containers, serializeProjectMember))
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
