/** Chooses the address pools for Pods when starling is first installed in a Kubernetes cluster. */

import type { ConfigMap } from 'kubernetes-types/core/v1.d.ts'
import { addressBitLength, parseAddress } from '../../core/ip/address.ts'
import type { Pool } from '../../core/ip/pool.ts'
import {
  contains,
  type Prefix,
  parseInterfaceAddress,
  prefix,
  singleAddressPrefix,
} from '../../core/ip/prefix.ts'
import { findUnusedPool } from '../../core/ip/unused-pool.ts'
import { type KubernetesClient, KubernetesStatusError } from './kubernetes-client.ts'
import type { KubernetesNode } from './kubernetes-node-tracker.ts'

type NodeFacts = Pick<KubernetesNode, 'addresses' | 'subnets' | 'podsMax'>

/** The places in kube-system that may declare the Pod network, as [ConfigMap name, field name] pairs. */
const podNetworkSources = [
  ['kubeadm-config', 'podSubnet'],
  ['kube-proxy', 'clusterCIDR'],
] as const

/** Returns the Pod network that kubeadm or kube-proxy declares, or an empty list if neither can be read. */
export async function readDeclaredPodNetwork(server: KubernetesClient): Promise<Prefix[]> {
  for (const [name, field] of podNetworkSources) {
    try {
      const { data = {} } = await server.get<ConfigMap>(
        `/api/v1/namespaces/kube-system/configmaps/${name}`,
      )
      const line = new RegExp(`^ *${field}: *["']?([^"'#\\n]*)`, 'm')
      const texts = line.exec(Object.values(data).join('\n'))?.[1]?.split(',') ?? []
      const prefixes = texts.flatMap((text) => parseInterfaceAddress(text.trim())?.prefix ?? [])
      if (prefixes.length > 0) return prefixes
    } catch (thrown) {
      if (!(thrown instanceof KubernetesStatusError && [403, 404].includes(thrown.status)))
        throw thrown
    }
  }
  return []
}

/**
 * Guesses the Pod network from the Nodes' podCIDRs. Returns the enclosing /16 for IPv4 and /48 for IPv6, widened if
 * necessary to contain all podCIDRs.
 */
export function guessPodNetwork(nodes: readonly NodeFacts[]): Prefix[] {
  const byFamily = Map.groupBy(
    nodes.flatMap(({ subnets }) => subnets),
    ({ family }) => family,
  )
  return [...byFamily.values()].flatMap(([one, ...others]) => {
    if (!one) return []
    const { family, first, length } = one
    let network = prefix(family, first, family === 4 ? Math.min(16, length - 4) : length - 16)
    for (const other of others) {
      while (!contains(network, other)) network = prefix(family, first, network.length - 1)
    }
    return [network]
  })
}

/**
 * Chooses an address pool for Pods that contains neither a Node's address nor the Service address `serviceAddress`. The
 * default pools in `defaultPools` are tried first. If every candidate conflicts, returns `defaultPools` anyway.
 */
export function chooseUnusedPodNetwork(
  defaultPools: readonly Prefix[],
  nodes: readonly NodeFacts[],
  serviceAddress: string,
): readonly Prefix[] {
  const texts = [serviceAddress, ...nodes.flatMap(({ addresses }) => addresses)]
  const pool = findUnusedPool(
    texts.flatMap((text) => parseAddress(text) ?? []).map(singleAddressPrefix),
    defaultPools,
  )
  return pool ? [pool] : defaultPools
}

/**
 * Chooses the size of each node's subnet in a pool. If the Nodes' podCIDRs are in the pool, subnets match their size.
 * If not, subnets have at least 256 addresses. A subnet that is too small for kubelet's maximum number of Pods is
 * enlarged.
 */
export function choosePodSubnetSize(
  { prefix: pool, subnetLength: defaultLength }: Pool,
  nodes: readonly NodeFacts[],
): Pool {
  const bits = addressBitLength(pool.family)
  const assigned = nodes.flatMap(({ subnets }) => subnets).find((each) => contains(pool, each))
  const pods = Math.max(0, ...nodes.map(({ podsMax }) => podsMax))
  // Add 3 for the network, gateway and broadcast addresses, which Pods cannot use.
  const needed = bits - Math.ceil(Math.log2(pods + 3))
  const length = Math.min(assigned?.length ?? Math.min(defaultLength, bits - 8), needed)
  return { prefix: pool, subnetLength: Math.max(length, pool.length + 1) }
}
