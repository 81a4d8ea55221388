/**
 * Builds the nftables maps and chains that pick a random backend for a service.
 *
 * There is one map per position: the first map holds every service's first backend, the second map its second backend,
 * and so on. A single map keyed by address and position would be simpler, but nft 1.0.2 does not support that.
 */

import type { Address, Family } from '../../../core/ip/address.ts'
import { memoizeInShards } from '../../../core/kernel/tables/parts.ts'
import {
  type NftTableChain,
  type NftTableObjects,
  nftFamilyKeyword,
} from '../../../core/kernel/tables/table.ts'

/**
 * The backends of one service address, together with the precomputed nftables verdict, map elements and chain that
 * send traffic to them.
 */
export interface BackendSet {
  readonly address: Address
  readonly targets: readonly Address[]
  readonly verdict: string
  /**
   * One nftables map element per backend. Each goes into a different map: the n-th map holds the n-th backend of every
   * service.
   */
  readonly elements: readonly string[]
  readonly chain?: NftTableChain
}

/**
 * The maximum number of nftables maps for backends. The n-th map holds every service's n-th backend, and a service
 * with more backends gets its own chain instead. The number is limited because the kernel searches its list of maps
 * linearly on each change to the table.
 */
const mapsMax = 32

export function createBackendSet(address: Address, targets: readonly Address[]): BackendSet {
  const { family: v, value } = address
  if (targets.length > mapsMax) {
    const chain = {
      name: `large${v}_${value.toString(16)}`,
      rules: loadBalancingDnatRules(targets),
    }
    return { address, targets, verdict: `goto ${chain.name}`, elements: [], chain }
  }
  const verdict = targets.length > 0 ? `goto ${pickChain(v, targets.length)}` : 'goto refuse'
  return {
    address,
    targets,
    verdict,
    elements: targets.map(({ text }) => `${address.text} : ${text}`),
  }
}

export function buildBackendNftObjects(
  backendSets: readonly BackendSet[],
  v: Family,
): NftTableObjects {
  const blocks = blocksOfBackendSets(backendSets, v)
  const counts = [...new Set(blocks.flatMap((block) => block.counts))].sort((a, b) => a - b)
  const maps = Array.from({ length: Math.max(0, ...counts) }, (_, at) => backendMap(v, at, []))
  const lookups = maps.map(
    ({ name }) => `dnat ${nftFamilyKeyword[v]} to ${nftFamilyKeyword[v]} daddr map @${name}`,
  )
  return {
    sets: [serviceMap(v, []), ...maps],
    chains: counts.map((count) => ({
      name: pickChain(v, count),
      rules: draw(lookups.slice(0, count)),
    })),
    parts: blocks.map(({ part }) => part),
  }
}

const blocksOfBackendSets = memoizeInShards(
  ({ address }: BackendSet) => address.text,
  (backendSets, v: Family) => {
    const counts = [...new Set(backendSets.map(({ elements }) => elements.length).filter(Boolean))]
    const maps = Array.from({ length: Math.max(0, ...counts) }, (_, at) =>
      backendMap(
        v,
        at,
        backendSets.flatMap(({ elements }) => elements[at] ?? []),
      ),
    )
    const chains = backendSets.flatMap(({ chain }) => chain ?? [])
    return { counts, part: { sets: [serviceMap(v, backendSets), ...maps], chains } }
  },
)

const serviceMap = (v: Family, backendSets: readonly BackendSet[]) => ({
  name: `services${v}`,
  type: `type ipv${v}_addr : verdict`,
  elements: backendSets.map(({ address, verdict }) => `${address.text} : ${verdict}`),
})

const backendMap = (v: Family, position: number, elements: readonly string[]) => ({
  name: `backends${v}_${position}`,
  type: `type ipv${v}_addr : ipv${v}_addr`,
  elements,
})

export const loadBalancingDnatRules = (targets: readonly Address[]): string[] =>
  draw(targets.map(({ family, text }) => `dnat ${nftFamilyKeyword[family]} to ${text}`))

/**
 * Builds nftables rules that run one of the statements at random, with equal probability. For three statements, the
 * rules match with probability 1/3, then 1/2, then always. The final catch-all rule runs `statements[0]`. That is safe
 * because it selects the first backend, which every non-empty service has.
 */
const draw = (statements: readonly string[]): string[] =>
  statements
    .map((statement, at) =>
      at === 0 ? statement : `numgen random mod ${at + 1} == 0 ${statement}`,
    )
    .reverse()

const pickChain = (v: Family, count: number): string => `pick${v}_${count}`
