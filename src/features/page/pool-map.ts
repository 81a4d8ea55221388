/** Maps prefixes to a drawing of a pool with up to 4096 cells of equal size. */

import { bitsOf } from '../../core/ip/address.ts'
import type { Pool } from '../../core/ip/pool.ts'
import { overlaps, type Prefix } from '../../core/ip/prefix.ts'

export interface PoolMessage {
  readonly prefix: string
  readonly family: 4 | 6
  /** The first address in decimal. */
  readonly first: string
  readonly subnetLength: number
  /** The number of subnets in decimal, because IPv6 has more than a number can represent. */
  readonly subnets: string
  /** The drawing has 2 to this power cells. */
  readonly cellBits: number
  /** The prefix length of one cell: that of a subnet, or shorter in a large pool. */
  readonly cellLength: number
}

/** A range of cells in the drawing of one pool. `pool` is its index, or -1 if the prefix is in none. */
export interface PlaceMessage {
  readonly pool: number
  readonly at: number
  readonly span: number
}

/**
 * If a pool has more than 4096 subnets, the drawing ends at the last used one. If that is still too much, each cell
 * covers several subnets.
 */
export function poolMessage(pool: Pool, taken: readonly Prefix[]): PoolMessage {
  const { prefix, subnetLength } = pool
  const bits = subnetLength - prefix.length
  const shown =
    bits <= cellBitsMax ? bits : Math.min(bits, Math.max(reach(pool, taken), cellBitsMax))
  const cellBits = Math.min(shown, cellBitsMax)
  return {
    prefix: prefix.text,
    family: prefix.family,
    first: String(prefix.first),
    subnetLength,
    subnets: String(1n << BigInt(bits)),
    cellBits,
    cellLength: subnetLength - (shown - cellBits),
  }
}

/** Returns how many bits are needed to number the subnets up to the last used one. */
function reach(pool: Pool, taken: readonly Prefix[]): number {
  const { first } = pool.prefix
  let last = first
  for (const each of taken) if (overlaps(each, pool.prefix) && each.last > last) last = each.last
  return bitLength((last - first) >> BigInt(bitsOf(pool.prefix.family) - pool.subnetLength))
}

export function placeIn(pools: readonly PoolMessage[], prefix: Prefix): PlaceMessage {
  for (const [index, { family, first, cellBits, cellLength }] of pools.entries()) {
    if (family !== prefix.family) continue
    const size = BigInt(bitsOf(family) - cellLength)
    const from = (prefix.first - BigInt(first)) >> size
    const to = (prefix.last - BigInt(first)) >> size
    const cells = 1n << BigInt(cellBits)
    if (to < 0n || from >= cells) continue
    const at = from < 0n ? 0 : Number(from)
    return { pool: index, at, span: Number(to < cells ? to : cells - 1n) - at + 1 }
  }
  return { pool: -1, at: 0, span: 0 }
}

const cellBitsMax = 12

const bitLength = (value: bigint): number => (value === 0n ? 0 : value.toString(2).length)
