/** Compares plain data by value. Maps, sets and class instances are not plain data. */

export function isDeepEqual(a: unknown, b: unknown): boolean {
  if (a === b) return true
  if (typeof a !== 'object' || typeof b !== 'object' || !a || !b) return false
  if (Array.isArray(a) && Array.isArray(b)) return haveEqualItems(a, b)
  const names = Object.keys(a)
  if (names.length !== Object.keys(b).length) return false
  for (const name of names) if (!isDeepEqual((a as Fields)[name], (b as Fields)[name])) return false
  return true
}

type Fields = Readonly<Record<string, unknown>>

/** Uses a plain loop, because a callback would make V8 allocate on every comparison, even of an object with itself. */
function haveEqualItems(a: readonly unknown[], b: readonly unknown[]): boolean {
  if (a.length !== b.length) return false
  for (let at = 0; at < a.length; at += 1) if (!isDeepEqual(a[at], b[at])) return false
  return true
}
