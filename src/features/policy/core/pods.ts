/** Isolates this node's Pods by Kubernetes' NetworkPolicies. */

import { isFound, type Lease } from '../../../core/addresses/lease.ts'
import type { FeatureEvent } from '../../../core/event.ts'
import type { CreatePart } from '../../../core/feature-part.ts'
import { listed } from '../../../core/text/listed.ts'
import type { Groups } from './groups.ts'
import {
  type Attached,
  type Direction,
  type Isolation,
  open,
  type Peer,
  type Port,
  type Rule,
} from './isolation.ts'
import {
  matches,
  type NetworkPolicy,
  type Pairs,
  type Pod,
  type PolicyRule,
  type Profile,
  valuesIn,
} from './objects.ts'
import { PodGroups, portKey } from './pod-groups.ts'
import { Policy, type Source } from './policy.ts'

declare module '../../../core/event.ts' {
  interface FeatureEvents {
    /** The first one comes when all three kinds have been listed. */
    pods: { readonly type: 'objects-changed'; readonly changes: readonly ObjectChange[] }
  }
}

/** `key`: NAMESPACE/NAME, or the name of a namespace. */
export type ObjectChange = { readonly key: string } & (
  | { readonly kind: 'pod'; readonly before: Pod | undefined; readonly after: Pod | undefined }
  | { readonly kind: 'namespace'; readonly after: Pairs | undefined }
  | { readonly kind: 'policy'; readonly after: NetworkPolicy | undefined }
)

export const createPart: CreatePart = (context, base) => new Policy(context, base, new Pods())

export class Pods implements Source {
  readonly mode = 'policies'
  isKnown = false
  readonly #groups = new PodGroups()
  /** This node's, by key. */
  readonly #pods = new Map<string, Pod>()
  /** By namespace and key. */
  readonly #policies = new Map<string, Map<string, NetworkPolicy>>()
  /** The namespaces of this node's Pods. */
  #namespaces: ReadonlySet<string> = new Set()

  get groups(): Groups {
    return this.#groups.groups
  }

  heard(event: FeatureEvent): boolean {
    if (event.type !== 'objects-changed') return false
    let isConcerned = !this.isKnown
    for (const change of event.changes) isConcerned = this.#apply(change) || isConcerned
    this.isKnown = true
    return isConcerned
  }

  classify(containers: readonly Attached[]): Isolation[] {
    const pods = containers.map(([lease]) => this.#podOf(lease))
    const leased = containers.flatMap((leases, at) =>
      leases.map(({ address }) => [address.text, pods[at]?.[1]] as const),
    )
    this.#groups.leased(new Map(leased))
    this.#namespaces = new Set(pods.flatMap((found) => found?.[1].profile.namespace ?? []))
    const isolations = containers.map(([lease], at): Isolation => {
      const [name, pod] = pods[at] ?? []
      return name && pod ? this.#isolationOf(name, pod.profile) : withoutPod(lease)
    })
    this.#groups.settle()
    return isolations
  }

  /** Returns true if the change may concern the rules of this node's Pods. */
  #apply(change: ObjectChange): boolean {
    const { key } = change
    if (change.kind === 'namespace') {
      this.#groups.namespaceChanged(key, change.after)
      return false
    }
    if (change.kind === 'pod') {
      this.#groups.podChanged(change.before, change.after)
      const wasLocal = this.#pods.delete(key)
      if (change.after?.uid !== undefined) this.#pods.set(key, change.after)
      return wasLocal || this.#pods.has(key)
    }
    const [namespace = ''] = key.split('/')
    const policies = this.#policies.get(namespace) ?? new Map<string, NetworkPolicy>()
    if (change.after) policies.set(key, change.after)
    else policies.delete(key)
    if (policies.size > 0) this.#policies.set(namespace, policies)
    else this.#policies.delete(namespace)
    return this.#namespaces.has(namespace)
  }

  /** A Pod of the same name with another uid is an earlier or later one. Without a name, the address must tell. */
  #podOf(lease: Lease): readonly [key: string, pod: Pod] | undefined {
    const key = podKeyOf(lease)
    const pod = key ? this.#pods.get(key) : this.#groups.reportedAt(lease.address.text)
    if (!pod || pod.uid !== (lease.workload?.podUid ?? pod.uid)) return undefined
    return key ? [key, pod] : [...this.#pods].find(([, each]) => each === pod)
  }

  #isolationOf(name: string, profile: Profile): Isolation {
    const selecting = [...(this.#policies.get(profile.namespace) ?? [])].filter(([, { pods }]) =>
      matches(pods, profile.labels),
    )
    const directionOf = (direction: 'ingress' | 'egress'): Direction => {
      const covering = selecting.filter(([, policy]) => policy[direction])
      if (covering.length === 0) return open(`no NetworkPolicy selects it for ${direction}`)
      const server = direction === 'ingress' ? profile : undefined
      const rules = covering.flatMap(([key, policy]) =>
        (policy[direction] ?? []).map((rule) => this.#ruleOf(rule, `NetworkPolicy ${key}`, server)),
      )
      const keys = listed(covering.map(([key]) => key))
      return { rules, reason: `it is selected by NetworkPolicy ${keys}` }
    }
    const identity = profile.namespace + profile.labels
    return { name, identity, ingress: directionOf('ingress'), egress: directionOf('egress') }
  }

  /** `server`: the Pod whose ports the names mean. For egress it depends on the destination. */
  #ruleOf({ peers, ports }: PolicyRule, by: string, server: Profile | undefined): Rule {
    const peerOf = (peer: PolicyRule['peers'][number]): Peer =>
      peer.kind === 'pods' ? { kind: 'group', group: this.#groups.use(peer) } : peer
    if (ports === 'all') return { peers: peers.map(peerOf), ports, by }
    const resolved = ports.flatMap((port): Port[] => {
      if (port.kind === 'range') return [port]
      const { protocol } = port
      if (!server) return [{ kind: 'named', protocol, group: this.#groups.use(port) }]
      const numbers = valuesIn(server.ports, portKey(port)).map(Number)
      return numbers.map((first) => ({ kind: 'range', protocol, first, last: first }))
    })
    return { peers: resolved.length > 0 ? peers.map(peerOf) : [], ports: resolved, by }
  }
}

/** Other runtimes give their containers names for DNS. */
const podKeyOf = ({ attachment, naming, name }: Lease): string | undefined =>
  attachment.door === 'cni' && !naming ? /^[^/]+\/[^/]+/.exec(name)?.[0] : undefined

function withoutPod(lease: Lease): Isolation {
  const key = podKeyOf(lease)
  const name = key ?? lease.naming?.names[0] ?? lease.address.text
  const isUndescribed = !lease.workload && !lease.naming
  const mayBePod = key || (isUndescribed && (lease.attachment.door === 'cni' || isFound(lease)))
  const direction = mayBePod
    ? { rules: [], reason: 'the API server has not reported its Pod' }
    : open('it is not a Pod')
  return { name, identity: mayBePod ? undefined : '', ingress: direction, egress: direction }
}
