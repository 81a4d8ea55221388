/** Names sets and chains after what they mean, so that a name means the same before and after a restart. */

/** FNV-1a. */
export function hashOf(text: string): number {
  let hash = 0x811c9dc5
  for (let at = 0; at < text.length; at += 1)
    hash = Math.imul(hash ^ text.charCodeAt(at), 0x1000193)
  return hash >>> 0
}

/** Adds the name to `taken`. */
export function freeName(kind: string, hash: number, taken: Set<string>): string {
  for (let number = hash; ; number += 1) {
    const name = `${kind}_${number.toString(16)}`
    if (taken.has(name)) continue
    taken.add(name)
    return name
  }
}
