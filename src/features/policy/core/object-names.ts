/** Names sets and chains after what they mean, so that a name means the same before and after a restart. */

/** Adds the name to `taken`. */
export function freeName(kind: string, hash: number, taken: Set<string>): string {
  for (let number = hash; ; number += 1) {
    const name = `${kind}_${number.toString(16)}`
    if (taken.has(name)) continue
    taken.add(name)
    return name
  }
}
