/**
 * Splits a large nftables table into parts, so that adding a container recomputes the rules of a few dozen containers
 * rather than all.
 */

import { diffByIdentity } from '../../step/diff-by-identity.ts'
import { isDeepEqual } from '../../step/equal.ts'
import { fastFlatMap, memoized } from '../../step/memoized.ts'
import { fnv1aWithFinalizer } from '../../text/fnv1a.ts'
import type { NftTableObjects } from './table.ts'

const blockCount = 32

/**
 * Flattens a table that was built in parts. Chains from the parts come first, because the main chains may jump to
 * them.
 */
export function flattenTableParts(objects: NftTableObjects): NftTableObjects {
  const { parts = [] } = objects
  if (parts.length === 0) return objects
  const all = fastFlatMap([objects, ...parts], ({ sets }) => sets)
  const sets = [...Map.groupBy(all, ({ name }) => name).values()].flatMap(([first, ...others]) =>
    first && others.length > 0
      ? { ...first, elements: fastFlatMap([first, ...others], ({ elements }) => elements) }
      : (first ?? []),
  )
  return { sets, chains: fastFlatMap([...parts, objects], ({ chains }) => chains) }
}

/**
 * Prepares two versions of an nftables table for comparison. Drops the parts that are identical in both, and flattens
 * the rest into plain sets and chains.
 */
export function prepareTablesForDiff(
  before: NftTableObjects,
  after: NftTableObjects,
): [before: NftTableObjects, after: NftTableObjects] {
  const { added, removed } = diffByIdentity(before.parts ?? [], after.parts ?? [])
  return [
    flattenTableParts({ ...before, parts: removed }),
    flattenTableParts({ ...after, parts: added }),
  ]
}

/**
 * Memoizes a computation over many items. The returned function splits the items into hash buckets, and calls `derive`
 * once per bucket. A bucket is recomputed only if its items or the `inputs` have changed. Items are compared by
 * identity, so they must be immutable.
 */
export function memoizePerHashBucket<Item extends object, Inputs, Result>(
  keyOf: (item: Item) => string,
  derive: (items: readonly Item[], inputs: Inputs, block: number) => Result,
): (items: readonly Item[], inputs: Inputs) => Result[] {
  const blockOf = memoized((item: Item) => fnv1aWithFinalizer(keyOf(item)) % blockCount)
  /** The cached result for each hash bucket, keyed by the bucket's first item. */
  const cacheByFirstItem = new WeakMap<
    Item,
    { items: readonly Item[]; inputs: Inputs; result: Result }
  >()
  return (all, inputs) =>
    [...Map.groupBy(all, blockOf)].map(([block, items]) => {
      const first = items[0] as Item
      const old = cacheByFirstItem.get(first)
      const isSame =
        old?.items.length === items.length && items.every((item, at) => item === old.items[at])
      if (old && isSame && isDeepEqual(old.inputs, inputs)) return old.result
      const result = derive(items, inputs, block)
      cacheByFirstItem.set(first, { items, inputs, result })
      return result
    })
}
