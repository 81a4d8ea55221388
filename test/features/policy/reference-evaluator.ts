/**
 * A reference evaluator that decides whether a connection is allowed, by following the Kubernetes NetworkPolicy
 * specification directly. It shares no code with starling's policy compiler.
 */

import { BlockList } from 'node:net'
import type { LabelSelector } from 'kubernetes-types/meta/v1.d.ts'
import type {
  NetworkPolicy,
  NetworkPolicyPeer,
  NetworkPolicyPort,
} from 'kubernetes-types/networking/v1.d.ts'
import type {
  ConnectionAttempt,
  KubernetesClusterState,
  Labels,
  TestPod,
} from './compiler-fixture.ts'

export const isAllowedBySpec = (state: KubernetesClusterState, probe: ConnectionAttempt): boolean =>
  allows(state, probe, 'Egress') && allows(state, probe, 'Ingress')

function allows(
  state: KubernetesClusterState,
  probe: ConnectionAttempt,
  type: 'Ingress' | 'Egress',
): boolean {
  const [own, peer] = type === 'Ingress' ? [probe.to, probe.from] : [probe.from, probe.to]
  const pod = podAt(state, own)
  const selecting = state.policies.filter(
    (policy) =>
      pod !== undefined &&
      policy.metadata?.namespace === namespaceOf(pod) &&
      policyTypesOf(policy).includes(type) &&
      selects(policy.spec?.podSelector, pod.labels),
  )
  const rules = selecting.flatMap(({ spec }) =>
    type === 'Ingress'
      ? (spec?.ingress ?? []).map(({ from, ports }) => ({ peers: from, ports }))
      : (spec?.egress ?? []).map(({ to, ports }) => ({ peers: to, ports })),
  )
  const isAllowing = ({ peers = [], ports = [] }: (typeof rules)[number]): boolean =>
    (peers.length === 0 ||
      peers.some((each) => matchesPeer(state, each, { peer, home: namespaceOf(pod) }))) &&
    (ports.length === 0 || ports.some((each) => matchesPort(each, probe, podAt(state, probe.to))))
  return selecting.length === 0 || rules.some(isAllowing)
}

function matchesPeer(
  state: KubernetesClusterState,
  { ipBlock, podSelector, namespaceSelector }: NetworkPolicyPeer,
  { peer, home }: Record<'peer' | 'home', string>,
): boolean {
  if (ipBlock)
    return isInCidr(peer, ipBlock.cidr) && !ipBlock.except?.some((each) => isInCidr(peer, each))
  const pod = podAt(state, peer)
  if (!pod || !selects(podSelector, pod.labels)) return false
  const labels = state.namespaces[namespaceOf(pod)] ?? {}
  return namespaceSelector ? selects(namespaceSelector, labels) : namespaceOf(pod) === home
}

function matchesPort(
  { protocol = 'TCP', port, endPort }: NetworkPolicyPort,
  probe: ConnectionAttempt,
  server?: TestPod,
): boolean {
  if (protocol !== probe.protocol.toUpperCase()) return false
  if (port === undefined) return true
  if (typeof port === 'number') return port <= probe.port && probe.port <= (endPort ?? port)
  return (server?.ports ?? []).some(
    (each) =>
      each.name === port &&
      (each.protocol ?? 'TCP') === protocol &&
      each.containerPort === probe.port,
  )
}

function selects(
  { matchLabels = {}, matchExpressions = [] }: LabelSelector = {},
  labels: Labels,
): boolean {
  const holds = ({ key, operator, values = [] }: (typeof matchExpressions)[number]) =>
    ({
      In: key in labels && values.includes(labels[key] ?? ''),
      NotIn: !(key in labels) || !values.includes(labels[key] ?? ''),
      Exists: key in labels,
      DoesNotExist: !(key in labels),
    })[operator]
  return (
    Object.entries(matchLabels).every(([key, value]) => labels[key] === value) &&
    matchExpressions.every(holds)
  )
}

const cidrMatchCache = new Map<string, boolean>()

function isInCidr(address: string, cidr: string): boolean {
  const known = cidrMatchCache.get(`${address} ${cidr}`)
  if (known !== undefined) return known
  const [network = '', length] = cidr.split('/')
  const family = address.includes(':') ? 'ipv6' : 'ipv4'
  if (address.includes(':') !== network.includes(':')) return false
  const list = new BlockList()
  list.addSubnet(network, Number(length), family)
  cidrMatchCache.set(`${address} ${cidr}`, list.check(address, family))
  return isInCidr(address, cidr)
}

const policyTypesOf = ({ spec }: NetworkPolicy): readonly string[] =>
  spec?.policyTypes ?? (spec?.egress?.length ? ['Ingress', 'Egress'] : ['Ingress'])

const podAt = ({ pods }: KubernetesClusterState, address: string) =>
  pods.find(({ addresses }) => addresses.includes(address))

const namespaceOf = (pod: TestPod | undefined): string => pod?.name.split('/')[0] ?? ''
