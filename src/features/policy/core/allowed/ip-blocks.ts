/**
 * Matches addresses against a policy's IP blocks. A host sends tunnelled packets from its bridge address, so a block
 * that contains the host's main address matches the bridge address too.
 */

import type { Address, Family } from '../../../../core/ip/address.ts'
import { containsAddress, outermostPrefixes, type Prefix } from '../../../../core/ip/prefix.ts'

export interface IpBlock {
  readonly prefix: Prefix
  /** Ranges that are excluded from this block only. Another block may still include them. */
  readonly except: readonly Prefix[]
}

/** An interval that includes both ends. */
export interface Interval<T> {
  readonly first: T
  readonly last: T
}

/**
 * True if any IP block allows the source address `peer`.
 *
 * For traffic from a host, `peer` is the host's bridge address and `node` is the host's main address. A block allows a
 * host if the block contains the main address, or consists of just the bridge address.
 */
export const isAllowedByIpBlocks = (
  blocks: readonly IpBlock[],
  peer: Address,
  node = peer,
): boolean =>
  blocks.some(
    (block) =>
      (containsAddress(block.prefix, node) &&
        !block.except.some((each) => containsAddress(each, node))) ||
      (isSingleAddress(block) && containsAddress(block.prefix, peer)),
  )

export const isSingleAddress = ({ prefix, except }: IpBlock): boolean =>
  prefix.first === prefix.last && except.length === 0

/** Converts IP blocks to sorted, non-overlapping address ranges. */
export function toAddressIntervals(blocks: readonly IpBlock[], family: Family): Interval<bigint>[] {
  const parts: Interval<bigint>[] = []
  for (const { prefix, except } of blocks) {
    if (prefix.family !== family) continue
    let { first } = prefix
    for (const hole of outermostPrefixes(except)) {
      if (hole.family !== family || hole.last < first || hole.first > prefix.last) continue
      if (first < hole.first) parts.push({ first, last: hole.first - 1n })
      first = hole.last + 1n
    }
    if (first <= prefix.last) parts.push({ first, last: prefix.last })
  }
  return mergeIntervals(parts)
}

/** Merges overlapping intervals, which the kernel would reject. */
export function mergeIntervals<T extends bigint | number>(
  all: readonly Interval<T>[],
): Interval<T>[] {
  const result: Interval<T>[] = []
  for (const next of all.toSorted(
    (a, b) => Number(a.first > b.first) - Number(a.first < b.first),
  )) {
    const open = result.at(-1)
    if (!open || open.last < next.first) result.push(next)
    else if (open.last < next.last)
      result[result.length - 1] = { first: open.first, last: next.last }
  }
  return result
}

export function formatIpBlock({ prefix, except }: IpBlock): string {
  const holes = except.map(({ text }) => text).join(' ')
  return `${prefix.text}${holes && ` except ${holes}`}`
}
