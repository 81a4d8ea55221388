/**
 * Finds what has changed between two versions of a long list, without looking at the items that have kept their place.
 */

export interface AddedAndRemovedItems<Item> {
  readonly added: readonly Item[]
  readonly removed: readonly Item[]
}

/**
 * Returns the added and removed items, compared by identity. For speed, it skips the items that both arrays share at
 * the start and at the end.
 */
export function diffByIdentity<Item>(
  before: readonly Item[],
  after: readonly Item[],
): AddedAndRemovedItems<Item> {
  if (before === after) return { added: [], removed: [] }
  const { head, tail } = commonHeadAndTailLengths(before, after)
  const old = new Set(before.slice(head, before.length - tail))
  const added = after.slice(head, after.length - tail).filter((item) => !old.delete(item))
  return { added, removed: [...old] }
}

/** Returns the lengths of the lists' common prefix and common suffix, which never overlap. */
export function commonHeadAndTailLengths<Item>(
  before: readonly Item[],
  after: readonly Item[],
): { head: number; tail: number } {
  const shared = Math.min(before.length, after.length)
  let head = 0
  while (head < shared && before[head] === after[head]) head += 1
  let tail = 0
  while (tail < shared - head && before.at(-1 - tail) === after.at(-1 - tail)) tail += 1
  return { head, tail }
}
