/** Describes a Kubernetes cluster state for tests, and runs the policy compiler on it for each of two nodes. */

import type * as core from 'kubernetes-types/core/v1.d.ts'
import type { NetworkPolicy } from 'kubernetes-types/networking/v1.d.ts'
import type { BridgePort, ContainerLeases } from '../../../src/core/addresses/lease.ts'
import { isEqual } from '../../../src/core/step/equal.ts'
import {
  type ContainerIsolation,
  type Protocol,
  rulesThatAllowConnection,
} from '../../../src/features/policy/core/isolation.ts'
import type { PolicyRuleInputs } from '../../../src/features/policy/core/layout.ts'
import type { Pod } from '../../../src/features/policy/core/objects.ts'
import {
  type KubernetesObjectChange,
  PodPolicySource,
} from '../../../src/features/policy/core/pods.ts'
import {
  convertNetworkPolicy,
  createPodFieldExtractor,
  extractNamespaceLabels,
} from '../../../src/features/policy/kubernetes-facts.ts'
import { addressOf, prefixOf } from '../../core/fixtures.ts'

export type Labels = Readonly<Record<string, string>>

export interface KubernetesClusterState {
  readonly namespaces: Readonly<Record<string, Labels>>
  readonly pods: readonly TestPod[]
  readonly policies: readonly NetworkPolicy[]
}

export interface TestPod {
  /** The Pod's name, as NAMESPACE/NAME. */
  readonly name: string
  readonly labels: Labels
  readonly addresses: readonly string[]
  readonly ports: readonly core.ContainerPort[]
  readonly node: 0 | 1
}

export interface ConnectionAttempt {
  readonly from: string
  readonly to: string
  readonly protocol: Protocol
  readonly port: number
}

const pools = ['192.168.0.0/16', 'fd00:1::/64'].map(prefixOf)

/**
 * Runs the policy compiler for one node. The compiler is given only the differences between successive cluster states,
 * as in a watch on the API server.
 */
export class PolicyCompilerFixture {
  readonly source = new PodPolicySource()
  containers: readonly (ContainerIsolation & { readonly pod: TestPod })[] = []
  readonly #index: 0 | 1
  readonly #readPod: (pod: core.Pod) => Pod
  readonly #known = new Map<KubernetesObjectChange['kind'], ReadonlyMap<string, unknown>>()
  #local: readonly TestPod[] = []

  constructor(index: 0 | 1) {
    this.#index = index
    this.#readPod = createPodFieldExtractor(`n${index}`)
  }

  show({ namespaces, pods, policies }: KubernetesClusterState): void {
    const keyOf = ({ metadata }: NetworkPolicy) => `${metadata?.namespace}/${metadata?.name}`
    const changes = [
      ...this.#changes(
        'pod',
        pods.map((pod) => [pod.name, this.#readPod(objectOf(pod))]),
      ),
      ...this.#changes(
        'policy',
        policies.map((policy) => [keyOf(policy), convertNetworkPolicy(policy)]),
      ),
      ...this.#changes(
        'namespace',
        Object.entries(namespaces).map(([name, labels]) => [
          name,
          extractNamespaceLabels({ metadata: { labels } }),
        ]),
      ),
    ]
    const local = pods.filter(({ node }) => node === this.#index)
    const isConcerned = this.source.handle({ type: 'objects-changed', changes })
    if (!isConcerned && isEqual(local, this.#local)) return
    this.#local = local
    this.containers = this.source
      .classify(local.map(leasesOf))
      .map((isolation, at) => ({ ...isolation, pod: local[at] as TestPod }))
  }

  layout(portOf: (pod: TestPod) => BridgePort | undefined): PolicyRuleInputs {
    const containers = this.containers.map(({ pod, ...isolation }) => ({
      ...isolation,
      addresses: pod.addresses.map(addressOf),
      port: portOf(pod),
      isHeld: false,
      otherNetworks: { addresses: [], ports: [] },
    }))
    return {
      mode: 'policies',
      bridge: 'pods',
      uplink: 'eth0',
      pools,
      subnets: pools,
      containers,
      groups: [...this.source.groups.all()],
      gateways: [],
      trusted: [],
      remote: [],
      reserved: [],
      hostAddresses: [],
    }
  }

  passes({ from, to, protocol, port: number }: ConnectionAttempt): boolean {
    const connection = { server: addressOf(to), port: { protocol, number } }
    const allows = (own: string, direction: 'ingress' | 'egress', peer: string): boolean => {
      const rules = this.containers.find(({ pod }) => pod.addresses.includes(own))?.[direction]
        .rules
      return (
        !rules ||
        rulesThatAllowConnection(rules, { ...connection, peer: addressOf(peer) }).length > 0
      )
    }
    return allows(from, 'egress', to) && allows(to, 'ingress', from)
  }

  #changes(
    kind: KubernetesObjectChange['kind'],
    objects: readonly (readonly [string, unknown])[],
  ): KubernetesObjectChange[] {
    const had = this.#known.get(kind) ?? new Map()
    const has = new Map(
      objects.map(([key, facts]) => [key, isEqual(had.get(key), facts) ? had.get(key) : facts]),
    )
    this.#known.set(kind, has)
    return [...new Set([...had.keys(), ...has.keys()])]
      .filter((key) => had.get(key) !== has.get(key))
      .map((key) => ({ kind, key, after: has.get(key) }))
  }
}

function objectOf({ name: key, labels, addresses, ports, node }: TestPod): core.Pod {
  const [namespace = '', name = ''] = key.split('/')
  return {
    metadata: { namespace, name, labels, uid: key },
    spec: { nodeName: `n${node}`, containers: [{ name, ports: [...ports] }] },
    status: { phase: 'Running', podIPs: addresses.map((ip) => ({ ip })) },
  }
}

const leasesOf = ({ name, addresses }: TestPod): ContainerLeases =>
  addresses.map((text) => ({
    attachment: { door: 'cni', network: 'starling', id: name, ifname: 'eth0' },
    address: addressOf(text),
    subnet: prefixOf(text.includes(':') ? '::/0' : '0.0.0.0/0'),
    name,
    sinceMs: 0,
    seenBy: '',
    mac: '',
    workload: { podUid: name },
    witness: { bootId: '', path: '', inode: '' },
  })) as unknown as ContainerLeases
