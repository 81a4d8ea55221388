/** Reduces Kubernetes' objects to what network policy needs. */

import type * as core from 'kubernetes-types/core/v1.d.ts'
import type { LabelSelector } from 'kubernetes-types/meta/v1.d.ts'
import type * as networking from 'kubernetes-types/networking/v1.d.ts'
import QuickLRU from 'quick-lru'
import { parseAddress } from '../../core/ip/address.ts'
import { type Prefix, parseInterfaceAddress } from '../../core/ip/prefix.ts'
import { shortenNodeName } from '../../core/records/node-name.ts'
import { transportProtocols } from '../../ports/host-inspector.ts'
import type { IpBlock } from './core/allowed/ip-blocks.ts'
import type { Protocol } from './core/allowed/network-policy.ts'
import {
  type NetworkPolicy,
  type Pod,
  type PodSelection,
  type PolicyRule,
  type Selector,
  type SerializedKeyValuePairs,
  type SharedPodAttributes,
  serializeKeyValuePairs,
} from './core/identities/pods/kubernetes-objects.ts'

export const extractNamespaceLabels = ({ metadata }: core.Namespace): SerializedKeyValuePairs =>
  serializeKeyValuePairs(Object.entries(metadata?.labels ?? {}))

/** Returns a function that reduces a Pod to the fields that policy needs. `node` is this node's name. */
export function createPodFieldExtractor(node: string): (pod: core.Pod) => Pod {
  // Pods with the same namespace, labels and named ports share one object. A small cache is enough, because the API
  // server lists a workload's replicas next to each other.
  const profiles = new QuickLRU<string, SharedPodAttributes>({ maxSize: 4_096 })
  const nodes = new QuickLRU<string, string>({ maxSize: 4_096 })
  return ({ metadata = {}, spec, status }) => {
    const { namespace = '', creationTimestamp = '', annotations, uid = '' } = metadata
    const labels = serializeKeyValuePairs(Object.entries(metadata.labels ?? {}))
    const ports = serializeKeyValuePairs(namedPorts(spec))
    const key = `${namespace}${labels} ${ports}`
    const profile = profiles.get(key) ?? { namespace, labels, ports }
    profiles.set(key, profile)
    // Ignore the addresses of host-network Pods and of finished Pods. A finished Pod's status still shows the address
    // that it released.
    const hasOwnAddresses =
      !spec?.hostNetwork && !['Succeeded', 'Failed'].includes(status?.phase ?? '')
    const addresses = (hasOwnAddresses ? (status?.podIPs ?? []) : [])
      .flatMap(({ ip = '' }) => canonicalizeAddress(ip))
      .join()
    const { nodeName = '' } = spec ?? {}
    nodes.set(nodeName, nodes.get(nodeName) ?? (nodeName && shortenNodeName(nodeName)))
    const pod = {
      node: nodes.get(nodeName) ?? '',
      profile,
      addresses,
      createdSeconds: Math.floor(Date.parse(creationTimestamp) / 1_000) | 0,
    }
    if (pod.node !== node) return pod
    // Use the uid by which the container runtime knows the Pod. For a static Pod, the API server has only a mirror Pod
    // with a different uid, and this annotation holds the runtime's uid.
    return { ...pod, uid: annotations?.['kubernetes.io/config.mirror'] ?? uid }
  }
}

const canonicalizeAddress = (text: string): string[] => {
  const address = parseAddress(text)
  // Use the original string if it is already canonical. It takes less memory than the formatted string, which V8 stores
  // in pieces.
  return address ? [address.text === text ? text : address.text] : []
}

/** Returns the named ports of a Pod's containers and sidecars. A sidecar is an init container that keeps running. */
function namedPorts(spec: core.PodSpec | undefined): (readonly [string, number])[] {
  const sidecars = spec?.initContainers?.filter(({ restartPolicy }) => restartPolicy === 'Always')
  return [...(spec?.containers ?? []), ...(sidecars ?? [])]
    .flatMap(({ ports = [] }) => ports)
    .flatMap(({ name, protocol, containerPort }) =>
      name ? [[`${name}/${protocolOf(protocol)}`, containerPort] as const] : [],
    )
}

export function convertNetworkPolicy({ metadata, spec }: networking.NetworkPolicy): NetworkPolicy {
  const { namespace = '' } = metadata ?? {}
  const { ingress = [], egress = [], podSelector } = spec ?? {}
  const types = spec?.policyTypes?.length
    ? spec.policyTypes
    : ['Ingress', ...(egress.length > 0 ? ['Egress'] : [])]
  return {
    pods: convertSelector(podSelector),
    ingress: types.includes('Ingress')
      ? ingress.map(({ from, ports }) => convertRule(namespace, from, ports))
      : undefined,
    egress: types.includes('Egress')
      ? egress.map(({ to, ports }) => convertRule(namespace, to, ports))
      : undefined,
  }
}

/** Converts a rule. An empty list of peers or ports allows everything, and an unrecognized entry allows nothing. */
const convertRule = (
  namespace: string,
  peers: readonly networking.NetworkPolicyPeer[] | undefined,
  ports: readonly networking.NetworkPolicyPort[] | undefined,
): PolicyRule => ({
  peers: peers?.length ? convertPeers(namespace, peers) : [{ kind: 'anyone' }],
  ports: ports?.length ? ports.flatMap(convertPort) : 'all',
})

function convertPeers(
  namespace: string,
  written: readonly networking.NetworkPolicyPeer[],
): PolicyRule['peers'] {
  const blocks = written.flatMap(({ ipBlock }) => (ipBlock ? convertIpBlock(ipBlock) : []))
  const selections = written.flatMap(
    ({ ipBlock, podSelector, namespaceSelector }): PodSelection[] => {
      if (ipBlock || (!podSelector && !namespaceSelector)) return []
      const namespaces = namespaceSelector ? convertSelector(namespaceSelector) : namespace
      return [{ kind: 'pods', namespaces, pods: convertSelector(podSelector) }]
    },
  )
  return blocks.length > 0 ? [...selections, { kind: 'blocks', blocks }] : selections
}

function convertIpBlock(ipBlock: networking.IPBlock): IpBlock[] {
  const texts = [ipBlock.cidr, ...(ipBlock.except ?? [])]
  const [prefix, ...except] = texts.flatMap(
    (text): Prefix | [] => parseInterfaceAddress(text)?.prefix ?? [],
  )
  return prefix && except.length === texts.length - 1 ? [{ prefix, except }] : []
}

function convertPort(written: networking.NetworkPolicyPort): Exclude<PolicyRule['ports'], 'all'> {
  const { port, endPort } = written
  const protocol = protocolOf(written.protocol)
  if (!protocol) return []
  if (typeof port === 'string') return [{ kind: 'name', protocol, name: port }]
  return [{ kind: 'range', protocol, first: port ?? 0, last: endPort ?? port ?? 65_535 }]
}

const protocolOf = (written = 'TCP'): Protocol | undefined =>
  transportProtocols.find((each) => each === written.toLowerCase())

const convertSelector = ({
  matchLabels = {},
  matchExpressions = [],
}: LabelSelector = {}): Selector => [
  ...Object.entries(matchLabels).map(([key, value]) => ({ key, operator: 'In', values: [value] })),
  ...matchExpressions.map(({ key, operator, values = [] }) => ({ key, operator, values })),
]
