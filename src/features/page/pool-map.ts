/** Lays out the used part of a pool as a map of up to 4096 equal cells, and locates prefixes on it. */

import { addressBitLength } from '../../core/ip/address.ts'
import { type Pool, subnetCount } from '../../core/ip/pool.ts'
import { contains, type Prefix, prefix as prefixOf } from '../../core/ip/prefix.ts'

export interface PoolMapLayout {
  readonly prefix: string
  readonly family: 4 | 6
  /** The first address that the pool's map shows, as an integer written in decimal. */
  readonly first: string
  readonly subnetLength: number
  /**
   * The number of subnets. It is a decimal string, because the count for an IPv6 pool can be too large for a
   * JavaScript number.
   */
  readonly subnets: string
  /** The map has 2^cellBits cells. */
  readonly cellBits: number
  /**
   * The prefix length that one map cell covers. Normally a cell is one subnet. In a large pool, a cell covers several
   * subnets and the length is shorter.
   */
  readonly cellLength: number
}

/**
 * The cells that a prefix occupies on the map of an address pool. `pool` is the pool's index, or -1 if no map shows
 * the prefix.
 */
export interface MapCellRange {
  readonly pool: number
  readonly at: number
  readonly span: number
}

/** Lays out a pool's map. If the used part has more than 4096 subnets, each cell covers several. */
export function layOutPoolMap(pool: Pool, claimedSubnets: readonly Prefix[]): PoolMapLayout {
  const { prefix, subnetLength } = pool
  const part = smallestCoveringPrefix(pool, claimedSubnets)
  const cellBits = Math.min(subnetLength - part.length, cellBitsMax)
  return {
    prefix: prefix.text,
    family: prefix.family,
    first: String(part.first),
    subnetLength,
    subnets: String(subnetCount(pool)),
    cellBits,
    cellLength: part.length + cellBits,
  }
}

/**
 * Returns the smallest prefix that contains all `taken` subnets of the pool. It spans at least 32 subnets, or the whole
 * pool if that is smaller.
 */
function smallestCoveringPrefix({ prefix, subnetLength }: Pool, taken: readonly Prefix[]): Prefix {
  const inside = taken.filter((each) => contains(prefix, each))
  const { family, first } = inside[0] ?? prefix
  let part = prefixOf(family, first, Math.max(prefix.length, subnetLength - cellBitsMin))
  for (const each of inside)
    while (!contains(part, each)) part = prefixOf(family, first, part.length - 1)
  return part
}

export function poolMapCellsForPrefix(
  pools: readonly PoolMapLayout[],
  prefix: Prefix,
): MapCellRange {
  for (const [index, { family, first, cellBits, cellLength }] of pools.entries()) {
    if (family !== prefix.family) continue
    const size = BigInt(addressBitLength(family) - cellLength)
    const from = (prefix.first - BigInt(first)) >> size
    const to = (prefix.last - BigInt(first)) >> size
    const cells = 1n << BigInt(cellBits)
    if (to < 0n || from >= cells) continue
    const at = from < 0n ? 0 : Number(from)
    return { pool: index, at, span: Number(to < cells ? to : cells - 1n) - at + 1 }
  }
  return { pool: -1, at: 0, span: 0 }
}

const cellBitsMin = 5
const cellBitsMax = 12
