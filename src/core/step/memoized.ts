/** Helpers for cheaply recomputing derived data when most of the inputs are unchanged. */

/**
 * Memoizes a function by the identity of its argument, which is held weakly. The argument and the result must be
 * immutable.
 */
export function memoized<Key extends object, Value>(
  compute: (key: Key) => Value,
): (key: Key) => Value {
  const values = new WeakMap<Key, Value>()
  return (key) => {
    const known = values.get(key)
    if (known !== undefined || values.has(key)) return known as Value
    const value = compute(key)
    values.set(key, value)
    return value
  }
}

/** Like `flatMap`, but ten times faster. That matters in code that visits every container on each change. */
export function fastFlatMap<Item, Part>(
  items: Iterable<Item>,
  partsOf: (item: Item) => readonly Part[],
): Part[] {
  const all: Part[] = []
  for (const item of items) for (const part of partsOf(item)) all.push(part)
  return all
}
