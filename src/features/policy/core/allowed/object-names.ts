/**
 * Names each nftables set and chain after a hash of what it represents, so that the names are stable across restarts.
 */

/** Returns an unused name based on `hash`, and adds it to `taken`. */
export function allocateUniqueName(kind: string, hash: number, taken: Set<string>): string {
  for (let number = hash; ; number += 1) {
    const name = `${kind}_${number.toString(16)}`
    if (taken.has(name)) continue
    taken.add(name)
    return name
  }
}
