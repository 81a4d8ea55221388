/** 32-bit FNV-1a over UTF-16 code units. Different values of `basis` give independent hashes. */

export function fnv1a(text: string, basis = 0x811c9dc5): number {
  let hash = basis
  for (let at = 0; at < text.length; at += 1)
    hash = Math.imul(hash ^ text.charCodeAt(at), 0x1000193)
  return hash >>> 0
}

/** FNV-1a followed by a mixing step. Plain FNV-1a distributes its low bits poorly for short strings. */
export function fnv1aWithFinalizer(text: string, basis?: number): number {
  const hash = fnv1a(text, basis)
  const mixed = Math.imul(hash ^ (hash >>> 15), 0x2c1b3c6d)
  return (mixed ^ (mixed >>> 13)) >>> 0
}
