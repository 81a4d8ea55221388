/** Compares plain data by value. Maps, sets and class instances are not plain data. */

export function isEqual(a: unknown, b: unknown): boolean {
  if (a === b) return true
  if (typeof a !== 'object' || typeof b !== 'object' || !a || !b) return false
  const fields = Object.entries(a)
  return (
    fields.length === Object.keys(b).length &&
    fields.every(([name, value]) => isEqual(value, Reflect.get(b, name)))
  )
}
