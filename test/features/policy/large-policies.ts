/** Generates long lists of peers and ports, for tests with large NetworkPolicies. */

import type { NetworkPolicyPeer, NetworkPolicyPort } from 'kubernetes-types/networking/v1.d.ts'

export const integersBelow = (count: number): number[] =>
  Array.from({ length: count }, (_, at) => at)

/** Returns `count` non-adjacent ipBlock peers, starting at 11.0.0.0/25. */
export const manyIpBlocks = (count: number, from = 0): NetworkPolicyPeer[] =>
  integersBelow(count).map((at) => ({
    ipBlock: { cidr: `11.${(from + at) >> 8}.${(from + at) & 255}.0/25` },
  }))

/** Returns `count` non-adjacent ports, starting at 80. */
export const manyPorts = (count: number): NetworkPolicyPort[] =>
  integersBelow(count).map((at) => ({ port: 80 + 2 * at }))
