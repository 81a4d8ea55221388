/** Peers that are named by address. A host that calls from its gateway, as it does through a tunnel, counts by its own address. */

import type { Address, Family } from '../../../core/ip/address.ts'
import { holds, outermost, type Prefix } from '../../../core/ip/prefix.ts'

export interface Block {
  readonly prefix: Prefix
  /** An exception belongs to its own block. It takes nothing from the others. */
  readonly except: readonly Prefix[]
}

/** Both ends are included. */
export interface Interval<T> {
  readonly first: T
  readonly last: T
}

/** `node`: the host whose gateway `peer` is. A block of just the gateway still means that address. */
export const blocksAdmit = (blocks: readonly Block[], peer: Address, node = peer): boolean =>
  blocks.some(
    (block) =>
      (holds(block.prefix, node) && !block.except.some((each) => holds(each, node))) ||
      (isSingle(block) && holds(block.prefix, peer)),
  )

export const isSingle = ({ prefix, except }: Block): boolean =>
  prefix.first === prefix.last && except.length === 0

/** Returns the addresses of the blocks in ascending order, without overlaps. */
export function intervalsOf(blocks: readonly Block[], family: Family): Interval<bigint>[] {
  const parts: Interval<bigint>[] = []
  for (const { prefix, except } of blocks) {
    if (prefix.family !== family) continue
    let { first } = prefix
    for (const hole of outermost(except)) {
      if (hole.family !== family || hole.last < first || hole.first > prefix.last) continue
      if (first < hole.first) parts.push({ first, last: hole.first - 1n })
      first = hole.last + 1n
    }
    if (first <= prefix.last) parts.push({ first, last: prefix.last })
  }
  return merged(parts)
}

/** Joins the intervals that overlap, because the kernel refuses those. */
export function merged<T extends bigint | number>(all: readonly Interval<T>[]): Interval<T>[] {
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

export function blockText({ prefix, except }: Block): string {
  const holes = except.map(({ text }) => text).join(' ')
  return `${prefix.text}${holes && ` except ${holes}`}`
}
