/** Describes a Kubernetes cluster state for tests, and runs the policy compiler on it for each of two nodes. */

import type * as core from 'kubernetes-types/core/v1.d.ts'
import type { NetworkPolicy } from 'kubernetes-types/networking/v1.d.ts'
import type { BridgePort, ContainerLeases } from '../../../src/core/addresses/lease.ts'
import { isDeepEqual } from '../../../src/core/step/equal.ts'
import {
  type ContainerNetworkPolicy,
  type Protocol,
  rulesThatAllowConnection,
} from '../../../src/features/policy/core/allowed/network-policy.ts'
import type { Pod } from '../../../src/features/policy/core/identities/pods/kubernetes-objects.ts'
import {
  type KubernetesObjectChange,
  PodPolicySource,
} from '../../../src/features/policy/core/identities/pods/pod-policy-source.ts'
import type { PolicyRuleInputs } from '../../../src/features/policy/core/rules/rule-inputs.ts'
import {
  convertNetworkPolicy,
  createPodFieldExtractor,
  extractNamespaceLabels,
} from '../../../src/features/policy/kubernetes-fields.ts'
import { parseAddressOrThrow, parsePrefixOrThrow } from '../../core/fixtures.ts'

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

const pools = ['192.168.0.0/16', 'fd00:1::/64'].map(parsePrefixOrThrow)

/**
 * Runs the policy compiler for one node. The compiler is given only the differences between successive cluster states,
 * as in a watch on the API server.
 */
export class PolicyCompilerFixture {
  readonly source = new PodPolicySource()
  containers: readonly (ContainerNetworkPolicy & { readonly pod: TestPod })[] = []
  readonly #nodeIndex: 0 | 1
  readonly #readPod: (pod: core.Pod) => Pod
  readonly #knownObjects = new Map<KubernetesObjectChange['kind'], ReadonlyMap<string, unknown>>()
  #localPods: readonly TestPod[] = []

  constructor(nodeIndex: 0 | 1) {
    this.#nodeIndex = nodeIndex
    this.#readPod = createPodFieldExtractor(`n${nodeIndex}`)
  }

  applyState({ namespaces, pods, policies }: KubernetesClusterState): void {
    const keyOf = ({ metadata }: NetworkPolicy) => `${metadata?.namespace}/${metadata?.name}`
    const changes = [
      ...this.#diffObjects(
        'pod',
        pods.map((pod) => [pod.name, this.#readPod(toKubernetesPod(pod))]),
      ),
      ...this.#diffObjects(
        'policy',
        policies.map((policy) => [keyOf(policy), convertNetworkPolicy(policy)]),
      ),
      ...this.#diffObjects(
        'namespace',
        Object.entries(namespaces).map(([name, labels]) => [
          name,
          extractNamespaceLabels({ metadata: { labels } }),
        ]),
      ),
    ]
    const localPods = pods.filter(({ node }) => node === this.#nodeIndex)
    const isAffected = this.source.handle({ type: 'objects-changed', changes })
    if (!isAffected && isDeepEqual(localPods, this.#localPods)) return
    this.#localPods = localPods
    this.containers = this.source
      .computePolicies(localPods.map(leasesOf))
      .map((isolation, at) => ({ ...isolation, pod: localPods[at] as TestPod }))
  }

  ruleInputs(portOf: (pod: TestPod) => BridgePort | undefined): PolicyRuleInputs {
    const containers = this.containers.map(({ pod, ...isolation }) => ({
      ...isolation,
      addresses: pod.addresses.map(parseAddressOrThrow),
      port: portOf(pod),
      isBlockedAfterReuse: false,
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
      trustedPorts: [],
      remoteSubnets: [],
      serviceRanges: [],
      hostAddresses: [],
    }
  }

  allowsConnection({ from, to, protocol, port: number }: ConnectionAttempt): boolean {
    const connection = { server: parseAddressOrThrow(to), port: { protocol, number } }
    const allows = (own: string, direction: 'ingress' | 'egress', peer: string): boolean => {
      const rules = this.containers.find(({ pod }) => pod.addresses.includes(own))?.[direction]
        .rules
      return (
        !rules ||
        rulesThatAllowConnection(rules, { ...connection, peer: parseAddressOrThrow(peer) }).length >
          0
      )
    }
    return allows(from, 'egress', to) && allows(to, 'ingress', from)
  }

  #diffObjects(
    kind: KubernetesObjectChange['kind'],
    objects: readonly (readonly [string, unknown])[],
  ): KubernetesObjectChange[] {
    const previous = this.#knownObjects.get(kind) ?? new Map()
    const current = new Map(
      objects.map(([key, facts]) => [
        key,
        isDeepEqual(previous.get(key), facts) ? previous.get(key) : facts,
      ]),
    )
    this.#knownObjects.set(kind, current)
    return [...new Set([...previous.keys(), ...current.keys()])]
      .filter((key) => previous.get(key) !== current.get(key))
      .map((key) => ({ kind, key, after: current.get(key) }))
  }
}

function toKubernetesPod({ name: key, labels, addresses, ports, node }: TestPod): core.Pod {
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
    address: parseAddressOrThrow(text),
    subnet: parsePrefixOrThrow(text.includes(':') ? '::/0' : '0.0.0.0/0'),
    name,
    sinceMs: 0,
    seenBy: '',
    mac: '',
    workload: { podUid: name },
    witness: { bootId: '', path: '', inode: '' },
  })) as unknown as ContainerLeases
