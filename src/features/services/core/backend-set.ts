/**
 * Builds the nftables maps and chains that pick a random backend for a service.
 *
 * There is one map per position: the first map holds every service's first backend, the second map its second backend,
 * and so on. A single map keyed by address and position would be simpler, but nft 1.0.2 does not support that.
 */

import type { Address, Family } from '../../../core/ip/address.ts'
import { memoizePerHashBucket } from '../../../core/kernel/tables/parts.ts'
import {
  type NftTableChain,
  type NftTableObjects,
  nftKeywordByFamily,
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
 * The maximum number of nftables maps for backends, limited because many maps slow down updates. Map N holds the Nth
 * backend of every service. A service with more backends than there are maps gets its own chain instead.
 */
const maxBackendMaps = 32

export function createBackendSet(address: Address, targets: readonly Address[]): BackendSet {
  const { family, value } = address
  if (targets.length > maxBackendMaps) {
    const chain = {
      name: `large${family}_${value.toString(16)}`,
      rules: loadBalancingDnatRules(targets),
    }
    return { address, targets, verdict: `goto ${chain.name}`, elements: [], chain }
  }
  const verdict =
    targets.length > 0 ? `goto ${pickChainName(family, targets.length)}` : 'goto refuse'
  return {
    address,
    targets,
    verdict,
    elements: targets.map(({ text }) => `${address.text} : ${text}`),
  }
}

export function buildNftObjectsForBackends(
  backendSets: readonly BackendSet[],
  family: Family,
): NftTableObjects {
  const shards = buildBackendShards(backendSets, family)
  const counts = [...new Set(shards.flatMap((block) => block.counts))].sort((a, b) => a - b)
  const maps = Array.from({ length: Math.max(0, ...counts) }, (_, at) => backendMap(family, at, []))
  const lookups = maps.map(
    ({ name }) =>
      `dnat ${nftKeywordByFamily[family]} to ${nftKeywordByFamily[family]} daddr map @${name}`,
  )
  return {
    sets: [serviceMap(family, []), ...maps],
    chains: counts.map((count) => ({
      name: pickChainName(family, count),
      rules: randomChoiceRules(lookups.slice(0, count)),
    })),
    parts: shards.map(({ part }) => part),
  }
}

const buildBackendShards = memoizePerHashBucket(
  ({ address }: BackendSet) => address.text,
  (backendSets, family: Family) => {
    const counts = [...new Set(backendSets.map(({ elements }) => elements.length).filter(Boolean))]
    const maps = Array.from({ length: Math.max(0, ...counts) }, (_, at) =>
      backendMap(
        family,
        at,
        backendSets.flatMap(({ elements }) => elements[at] ?? []),
      ),
    )
    const chains = backendSets.flatMap(({ chain }) => chain ?? [])
    return { counts, part: { sets: [serviceMap(family, backendSets), ...maps], chains } }
  },
)

const serviceMap = (family: Family, backendSets: readonly BackendSet[]) => ({
  name: `services${family}`,
  type: `type ipv${family}_addr : verdict`,
  elements: backendSets.map(({ address, verdict }) => `${address.text} : ${verdict}`),
})

const backendMap = (family: Family, position: number, elements: readonly string[]) => ({
  name: `backends${family}_${position}`,
  type: `type ipv${family}_addr : ipv${family}_addr`,
  elements,
})

export const loadBalancingDnatRules = (targets: readonly Address[]): string[] =>
  randomChoiceRules(
    targets.map(({ family, text }) => `dnat ${nftKeywordByFamily[family]} to ${text}`),
  )

/**
 * Builds nftables rules that run one of the statements at random, with equal probability. For three statements, the
 * rules match with probability 1/3, then 1/2, then always. The last rule runs `statements[0]`, because a service
 * always has a first backend.
 */
const randomChoiceRules = (statements: readonly string[]): string[] =>
  statements
    .map((statement, at) =>
      at === 0 ? statement : `numgen random mod ${at + 1} == 0 ${statement}`,
    )
    .reverse()

const pickChainName = (family: Family, count: number): string => `pick${family}_${count}`
