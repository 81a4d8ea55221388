/** Enforces Kubernetes NetworkPolicies on this node's Pods. */

import {
  type ContainerLeases,
  isPlaceholderLease,
  type Lease,
} from '../../../../../core/addresses/lease.ts'
import type { FeatureStateMachineFactory } from '../../../../../core/agent/feature-state-machine.ts'
import type { RecordChange } from '../../../../../core/records/record-map.ts'
import type { Millis } from '../../../../../core/step/rng.ts'
import { formatShortList } from '../../../../../core/text/format-list.ts'
import type { FeatureEvent } from '../../../../../core/vocabulary/event.ts'
import type { Problem } from '../../../../../core/vocabulary/note.ts'
import type { AddressGroups } from '../../allowed/address-groups.ts'
import {
  type AllowRule,
  type ContainerNetworkPolicy,
  type IngressOrEgressPolicy,
  type PolicyPeer,
  type PolicyPort,
  unrestrictedPolicy,
} from '../../allowed/network-policy.ts'
import { unknownContainerIdentity } from '../../placement/address-reuse-guard.ts'
import { PolicyEnforcer } from '../../policy-enforcer.ts'
import type { PolicySource } from '../../policy-source.ts'
import {
  matchesLabelSelector,
  type NetworkPolicy,
  type Pod,
  type PolicyRule,
  type SerializedKeyValuePairs,
  type SharedPodAttributes,
  valuesForKey,
} from './kubernetes-objects.ts'
import { namedPortKey, PodAddressGroups } from './pod-address-groups.ts'
import { PodAddressPublisher } from './pod-address-publisher.ts'
import { type PodIndex, podAddressesOf } from './pod-index.ts'
import { findOversizedPolicies, policyLimits } from './policy-limits.ts'

declare module '../../../../../core/vocabulary/event.ts' {
  interface FeatureEvents {
    pods: /** Reports changed Kubernetes objects. First sent once all Pods, namespaces and NetworkPolicies have been loaded. */
      | { readonly type: 'objects-changed'; readonly changes: readonly KubernetesObjectChange[] }
      | { readonly type: 'lists-late'; readonly kinds: readonly string[] }
  }
}

/** A change to a Kubernetes object. `key` is `NAMESPACE/NAME`, or just the name if the object is a namespace. */
export type KubernetesObjectChange = { readonly key: string } & (
  | { readonly kind: 'pod'; readonly after: Pod | undefined }
  | { readonly kind: 'namespace'; readonly after: SerializedKeyValuePairs | undefined }
  | { readonly kind: 'policy'; readonly after: NetworkPolicy | undefined }
)

const changesBeforeRecount = 100

export const createStateMachine: FeatureStateMachineFactory = (context, base) =>
  new PolicyEnforcer(
    context,
    base,
    new PodPolicySource((index) => new PodAddressPublisher(context, base, index)),
  )

export class PodPolicySource implements PolicySource {
  readonly mode = 'policies'
  readonly setting = 'policies'
  readonly needsRules = true
  isKnown = false
  /** The Kubernetes resource kinds whose initial LIST request is overdue. */
  #overdueKinds: readonly string[] = []
  readonly #groups = new PodAddressGroups()
  readonly #publisher: PodAddressPublisher | undefined
  /** The Pods that run on this node. */
  readonly #localPods = new Map<string, Pod>()
  /** The NetworkPolicies, by namespace and then by key. */
  readonly #policies = new Map<string, Map<string, NetworkPolicy>>()
  /** The namespaces of this node's Pods. */
  #localNamespaces: ReadonlySet<string> = new Set()
  /** The policies that are too large to be included in the rules, each with the limit that it exceeds. */
  #oversizedPolicies: ReadonlyMap<string, string> = new Map()
  /**
   * The number of changes to Kubernetes objects since `#oversizedPolicies` was computed. Once it reaches
   * `changesBeforeRecount`, the policies' sizes are measured again.
   */
  #changesSinceRecount = 0
  /**
   * Caches the compiled rules during one `computePolicies` call, so that Pods can share them. Keyed by policy rule,
   * and then by the Pod's named ports.
   */
  #compiledRules = new Map<PolicyRule, Map<string, AllowRule>>()

  /**
   * If `createPublisher` is given, it creates a publisher that lets nodes exchange Pod addresses directly. Otherwise
   * this node learns about other nodes' Pods only from the API server.
   */
  constructor(createPublisher?: (index: PodIndex) => PodAddressPublisher) {
    this.#publisher = createPublisher?.(this.#groups.index)
  }

  get groups(): AddressGroups {
    return this.#groups.groups
  }

  get isLoading(): boolean {
    return !this.isKnown && this.#overdueKinds.length === 0
  }

  handle(event: FeatureEvent): boolean {
    if (event.type === 'lists-late') this.#overdueKinds = event.kinds
    if (event.type !== 'objects-changed') return event.type === 'lists-late'
    const hadPolicies = this.#policies.size > 0
    let affectsLocalPods = !this.isKnown
    for (const change of event.changes) affectsLocalPods = this.#apply(change) || affectsLocalPods
    this.isKnown = true
    // A policy that exceeds the size limit may fit again after Pods are deleted. Recounting a policy's size is slow,
    // so wait until `changesBeforeRecount` changes have accumulated.
    if (this.#oversizedPolicies.size > 0) this.#changesSinceRecount += event.changes.length
    const needsRecount =
      this.groups.size > policyLimits.members.max ||
      this.#changesSinceRecount >= changesBeforeRecount
    return affectsLocalPods || needsRecount || hadPolicies !== this.#policies.size > 0
  }

  handleRecordChange(change: RecordChange): void {
    this.#publisher?.handleRecordChange(change)
  }

  handleTopologyChange(): void {
    this.#publisher?.markListsStale()
  }

  computePolicies(containers: readonly ContainerLeases[]): ContainerNetworkPolicy[] {
    const pods = containers.map(([lease]) => this.#podOf(lease))
    const leased = containers.flatMap((leases, at) =>
      leases.map(({ address }) => [address.text, pods[at]] as const),
    )
    this.#groups.index.setLeasedPods(
      new Map(leased.map(([address, found]) => [address, found?.[1]])),
    )
    const needed = this.#policies.size > 0 ? leased : []
    this.#publisher?.updateLeases(
      new Map(needed.map(([address, found]) => [address, found?.[0] ?? ''])),
    )
    this.#localNamespaces = new Set(pods.flatMap((found) => found?.[1].profile.namespace ?? []))
    const selecting = pods.map((found) => (found ? this.#policiesSelecting(found[1].profile) : []))
    const inUse = new Map<
      string,
      { policy: NetworkPolicy; portMappings: Set<SerializedKeyValuePairs> }
    >()
    for (const [at, found] of pods.entries())
      for (const [key, policy] of selecting[at] ?? []) {
        const variants = inUse.get(key)?.portMappings ?? new Set()
        inUse.set(key, { policy, portMappings: variants.add(found?.[1].profile.ports ?? '') })
      }
    this.#oversizedPolicies = findOversizedPolicies(inUse, (meaning) =>
      this.#groups.sizeOf(meaning),
    )
    this.#changesSinceRecount = 0
    this.#compiledRules = new Map()
    const isolations = containers.map(([lease], at): ContainerNetworkPolicy => {
      const [name, pod] = pods[at] ?? []
      return name && pod
        ? this.#isolationOf(name, pod.profile, selecting[at] ?? [])
        : isolationWithoutPod(lease)
    })
    this.#groups.pruneAndPopulate()
    return isolations
  }

  /**
   * Returns `unknownContainerIdentity` for a Pod's lease, and undefined for any other lease. A Pod's identity depends
   * on its labels, which the lease does not store.
   */
  identityOf(lease: Lease): string | undefined {
    return podKeyOf(lease) && unknownContainerIdentity
  }

  admittedAt(address: string): Millis {
    return this.#publisher?.admittedAt(address) ?? 0
  }

  updateGroups(): void {
    this.#publisher?.flush()
  }

  problems(): Problem[] {
    if (!this.isKnown)
      return this.isLoading ? [] : [{ code: 'policy-unlisted', kinds: this.#overdueKinds }]
    return [...this.#oversizedPolicies]
      .sort()
      .map(([policy, limit]) => ({ code: 'policy-too-large', policy, limit }))
  }

  /** Returns true if the change may concern this node's Pods. */
  #apply(change: KubernetesObjectChange): boolean {
    const { key } = change
    if (change.kind === 'namespace') {
      this.#groups.updateNamespace(key, change.after)
      return false
    }
    if (change.kind === 'pod') {
      const isAtLease = this.#groups.index.updatePod(key, change.after)
      const wasLocal = this.#localPods.delete(key)
      if (change.after?.uid !== undefined) this.#localPods.set(key, change.after)
      return isAtLease || wasLocal || this.#localPods.has(key)
    }
    const [namespace = ''] = key.split('/')
    const policies = this.#policies.get(namespace) ?? new Map<string, NetworkPolicy>()
    if (change.after) policies.set(key, change.after)
    else policies.delete(key)
    if (policies.size > 0) this.#policies.set(namespace, policies)
    else this.#policies.delete(namespace)
    return this.#localNamespaces.has(namespace)
  }

  /**
   * Finds a lease's Pod by name, or by address if the lease has no Pod name. The uid must match, because a Pod can be
   * recreated under the same name.
   */
  #podOf(lease: Lease): readonly [key: string, pod: Pod] | undefined {
    const key = podKeyOf(lease) ?? this.#newestPodKeyAt(lease.address.text) ?? ''
    const pod = this.#localPods.get(key)
    return pod && pod.uid === (lease.workload?.podUid ?? pod.uid) ? [key, pod] : undefined
  }

  #newestPodKeyAt(address: string): string | undefined {
    const showing = [...this.#localPods].filter(([, pod]) => podAddressesOf(pod).includes(address))
    return showing.sort(([, a], [, b]) => b.createdSeconds - a.createdSeconds)[0]?.[0]
  }

  #policiesSelecting({ namespace, labels }: SharedPodAttributes): SelectingPolicies {
    return [...(this.#policies.get(namespace) ?? [])].filter(([, { pods }]) =>
      matchesLabelSelector(pods, labels),
    )
  }

  #isolationOf(
    name: string,
    profile: SharedPodAttributes,
    selecting: SelectingPolicies,
  ): ContainerNetworkPolicy {
    const directionOf = (direction: 'ingress' | 'egress'): IngressOrEgressPolicy => {
      const covering = selecting.filter(([, policy]) => policy[direction])
      if (covering.length === 0)
        return unrestrictedPolicy(`no NetworkPolicy selects it for ${direction}`)
      const server = direction === 'ingress' ? profile : undefined
      const rules = covering
        .filter(([key]) => !this.#oversizedPolicies.has(key))
        .flatMap(([key, policy]) =>
          (policy[direction] ?? []).map((rule) => this.#compileRuleCached(rule, key, server)),
        )
      const keys = covering.map(([key]) =>
        this.#oversizedPolicies.has(key) ? `${key} (too large)` : key,
      )
      return { rules, reason: `it is selected by NetworkPolicy ${formatShortList(keys)}` }
    }
    const identity = profile.namespace + profile.labels
    return { name, identity, ingress: directionOf('ingress'), egress: directionOf('egress') }
  }

  #compileRuleCached(
    policyRule: PolicyRule,
    key: string,
    server: SharedPodAttributes | undefined,
  ): AllowRule {
    const variants = this.#compiledRules.get(policyRule) ?? new Map<string, AllowRule>()
    const rule =
      variants.get(server?.ports ?? '') ??
      this.#compileRule(policyRule, `NetworkPolicy ${key}`, server)
    this.#compiledRules.set(policyRule, variants.set(server?.ports ?? '', rule))
    return rule
  }

  /**
   * Compiles a NetworkPolicy rule. For ingress, `server` is the local Pod, which supplies the numbers of named ports.
   * For egress it is undefined, because each destination Pod has its own numbers.
   */
  #compileRule(
    { peers, ports }: PolicyRule,
    by: string,
    server: SharedPodAttributes | undefined,
  ): AllowRule {
    const peerOf = (peer: PolicyRule['peers'][number]): PolicyPeer =>
      peer.kind === 'pods' ? { kind: 'group', group: this.#groups.use(peer) } : peer
    if (ports === 'all') return { peers: peers.map(peerOf), ports, by }
    const resolved = ports.flatMap((port): PolicyPort[] => {
      if (port.kind === 'range') return [port]
      const { protocol } = port
      if (!server) return [{ kind: 'named', protocol, group: this.#groups.use(port) }]
      const numbers = valuesForKey(server.ports, namedPortKey(port)).map(Number)
      return numbers.map((first) => ({ kind: 'range', protocol, first, last: first }))
    })
    return { peers: resolved.length > 0 ? peers.map(peerOf) : [], ports: resolved, by }
  }
}

type SelectingPolicies = readonly (readonly [key: string, policy: NetworkPolicy])[]

/**
 * Returns `NAMESPACE/POD` if the lease belongs to a Pod. CNI leases with DNS names (`naming`) are excluded, because
 * they come from runtimes other than Kubernetes.
 */
const podKeyOf = ({ attachment, naming, name }: Lease): string | undefined =>
  attachment.door === 'cni' && !naming ? /^[^/]+\/[^/]+/.exec(name)?.[0] : undefined

function isolationWithoutPod(lease: Lease): ContainerNetworkPolicy {
  const key = podKeyOf(lease)
  const name = key ?? lease.naming?.names[0] ?? lease.address.text
  const isUndescribed = !lease.workload && !lease.naming
  const mayBePod =
    key || (isUndescribed && (lease.attachment.door === 'cni' || isPlaceholderLease(lease)))
  const direction = mayBePod
    ? { rules: [], reason: 'the API server has not reported its Pod' }
    : unrestrictedPolicy('it is not a Pod')
  return { name, identity: mayBePod ? undefined : '', ingress: direction, egress: direction }
}
