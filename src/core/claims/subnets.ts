/**
 * Works out which subnets of an address pool are free, claimed, or excluded because they overlap some host's own
 * networks.
 */

import { addressBitLength } from '../ip/address.ts'
import { isSubnetOfPool, type Pool, subnetAt, subnetCount, subnetIndex } from '../ip/pool.ts'
import { contains, outermostPrefixes, overlaps, type Prefix, prefix } from '../ip/prefix.ts'
import { PrefixTrie } from '../ip/prefix-trie.ts'
import type { NodeId } from '../records/record.ts'

export interface OccupiedSubnets {
  occupyingPrefix(subnet: Prefix): Prefix | undefined
}

/** Returns the `skipCount`-th free subnet of the pool, counting from 0, or undefined if there are fewer. */
export function findNthFreeSubnet(
  pool: Pool,
  skipCount: number,
  occupancy: OccupiedSubnets,
): Prefix | undefined {
  const count = subnetCount(pool)
  let skip = skipCount
  let index = 0n
  while (index < count) {
    const subnet = subnetAt(pool, index)
    const holder = occupancy.occupyingPrefix(subnet)
    if (!holder) {
      if (skip === 0) return subnet
      skip -= 1
      index += 1n
    } else {
      // This subnet is taken by the prefix `holder`, which may span many subnets. Skip past all of them.
      index = subnetIndex(pool, holder.last) + 1n
    }
  }
  return undefined
}

/**
 * Returns this node's position among the nodes that lost a race for a subnet, or the position after the last if it is
 * not among them. Each node skips as many free subnets as its position, so that the losers do not collide again.
 */
export function positionAmongLosers(losers: readonly NodeId[], self: NodeId): number {
  const place = losers.indexOf(self)
  return place < 0 ? losers.length : place
}

/** Builds a trie of one pool's excluded prefixes, which also removes duplicates. */
export function buildTrieOfExcludedPrefixes(exclusions: Iterable<Prefix>): PrefixTrie<Prefix> {
  const trie = new PrefixTrie<Prefix>()
  for (const exclusion of exclusions) trie.set(exclusion, exclusion)
  return trie
}

/**
 * Returns the exclusions that overlap the pool. An exclusion is a prefix that a node asks other nodes not to claim.
 * Returns an empty list if the exclusions cover the whole pool, or more than the fraction `shareMax` of the pool.
 */
export function exclusionsThatApplyToPool(
  exclusions: readonly Prefix[],
  pool: Pool,
  shareMax = 1,
): readonly Prefix[] {
  const share = excludedFractionOfPool(exclusions, pool)
  return share >= 1 || share > shareMax
    ? []
    : exclusions.filter((exclusion) => overlaps(exclusion, pool.prefix))
}

/** Keeps only the excluded ranges that apply to at least one pool. See `exclusionsThatApplyToPool`. */
export const exclusionsThatApplyToAnyPool = (
  pools: readonly Pool[],
  exclusions: readonly Prefix[],
): readonly Prefix[] => [
  ...new Set(pools.flatMap((pool) => exclusionsThatApplyToPool(exclusions, pool))),
]

/** Returns the fraction of the pool's subnets that overlap the prefixes. A result of 1 or more means all subnets. */
export function excludedFractionOfPool(prefixes: readonly Prefix[], pool: Pool): number {
  const shares = prefixes
    .filter((each) => overlaps(each, pool.prefix))
    .map(({ length }) => 2 ** (pool.prefix.length - Math.min(length, pool.subnetLength)))
  return shares.reduce((sum, share) => sum + share, 0)
}

/**
 * Returns the pool's subnets that overlap this host's own networks, merged and sorted.
 *
 * Two kinds of network are harmless, and are ignored:
 * - a network that covers the whole pool, because our more specific routes win;
 * - a network inside `ownSubnets`, because this node already owns that range.
 */
export function subnetsOverlappingHostNetworks(
  pool: Pool,
  localNetworks: Iterable<Prefix>,
  ownSubnets: readonly Prefix[],
): Prefix[] {
  const subnets: Prefix[] = []
  for (const local of localNetworks) {
    if (!overlaps(local, pool.prefix) || contains(local, pool.prefix)) continue
    const widened = prefix(local.family, local.first, Math.min(local.length, pool.subnetLength))
    if (ownSubnets.some((own) => contains(own, widened))) continue
    subnets.push(widened)
  }
  return mergeSiblingPrefixes(outermostPrefixes(subnets))
}

function mergeSiblingPrefixes(sorted: readonly Prefix[]): Prefix[] {
  const joined: Prefix[] = []
  for (const next of sorted) {
    joined.push(next)
    while (mergeLastTwo(joined)) {
      // Repeat, because a merged prefix may in turn be mergeable with the prefix before it.
    }
  }
  return joined
}

function mergeLastTwo(joined: Prefix[]): boolean {
  const left = joined.at(-2)
  const right = joined.at(-1)
  if (!left || !right || left.length !== right.length || left.length === 0) return false
  const size = 1n << BigInt(addressBitLength(left.family) - left.length)
  if (left.first + size !== right.first || (left.first & size) !== 0n) return false
  joined.splice(-2, 2, prefix(left.family, left.first, left.length - 1))
  return true
}

/** How many of a pool's subnets are in each state. The counts add up to the whole pool. */
export interface PoolUsage {
  readonly claimed: bigint
  /** The number of subnets that no node has claimed, but that overlap some host's own networks. */
  readonly excluded: bigint
  readonly free: bigint
}

export function poolUsage(
  pool: Pool,
  claims: Iterable<Prefix>,
  exclusions: readonly (readonly Prefix[])[],
): PoolUsage {
  const all = exclusions.flatMap((each) => exclusionsThatApplyToPool(each, pool))
  const disjoint = subnetsOverlappingHostNetworks(pool, all, [])
  const trie = buildTrieOfExcludedPrefixes(disjoint)
  let excluded = 0n
  for (const { length } of disjoint) excluded += 1n << BigInt(pool.subnetLength - length)
  const claimed = new Set<string>()
  for (const prefix of claims) {
    if (!isSubnetOfPool(pool, prefix) || claimed.has(prefix.text)) continue
    claimed.add(prefix.text)
    if (trie.overlaps(prefix)) excluded -= 1n
  }
  const taken = BigInt(claimed.size)
  return { claimed: taken, excluded, free: subnetCount(pool) - taken - excluded }
}
