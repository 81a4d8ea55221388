/** Parses, prints and compares canonical CIDR prefixes. */

import { Validator } from 'ip-num/dist/src/Validator.js'
import { type Address, address, addressBitLength, type Family, parseAddress } from './address.ts'

export interface Prefix {
  readonly family: Family
  readonly first: bigint
  readonly last: bigint
  /** Number of leading bits: 22 in 172.16.0.0/22. */
  readonly length: number
  /** Canonical text; equal prefixes have equal text, so it serves as the key in maps. */
  readonly text: string
}

/** Returns the prefix of `length` bits that contains `value`, with the host bits cleared. */
export function prefix(family: Family, value: bigint, length: number): Prefix {
  const hostBits = BigInt(addressBitLength(family) - length)
  const first = (value >> hostBits) << hostBits
  const last = hostBits === 0n ? first : first | ((1n << hostBits) - 1n)
  // A template would make V8 keep the string as a tree of its parts, at three times the size.
  return { family, first, last, length, text: [address(family, first).text, length].join('/') }
}

/** Parses a prefix, or returns undefined. Host bits must be zero: `10.1.2.3/24` is an error. */
export function parsePrefix(text: string): Prefix | undefined {
  const parsed = parseInterfaceAddress(text)
  return parsed && parsed.address.value === parsed.prefix.first ? parsed.prefix : undefined
}

/** Parses an address with a prefix length, as `ip address` prints it: `10.0.1.70/24`. */
export function parseInterfaceAddress(
  text: string,
): { address: Address; prefix: Prefix } | undefined {
  const slash = text.indexOf('/')
  if (slash < 0) return undefined
  const parsed = parseAddress(text.slice(0, slash))
  const lengthText = text.slice(slash + 1)
  const length = Number(lengthText)
  // Reject a length with leading zeros, which ip-num would accept.
  if (!parsed || String(length) !== lengthText) return undefined
  // Validate the address in its canonical form, because ip-num rejects valid spellings such as `::ffff:10.0.0.0/104`.
  const cidr = `${parsed.text}/${length}`
  const [isValid] =
    parsed.family === 4
      ? Validator.isValidIPv4CidrNotation(cidr)
      : Validator.isValidIPv6CidrNotation(cidr)
  if (!isValid) return undefined
  return { address: parsed, prefix: prefix(parsed.family, parsed.value, length) }
}

export function singleAddressPrefix({ family, value, text }: Address): Prefix {
  const length = addressBitLength(family)
  return { family, first: value, last: value, length, text: `${text}/${length}` }
}

export const contains = (outer: Prefix, inner: Prefix): boolean =>
  outer.family === inner.family && outer.first <= inner.first && inner.last <= outer.last

/** Returns the smallest prefix that contains all of `prefixes`, which must be of one family. */
export function enclosingPrefix([some, ...others]: readonly Prefix[]): Prefix | undefined {
  if (!some) return undefined
  let around = some
  for (const each of others)
    while (!contains(around, each)) around = prefix(some.family, some.first, around.length - 1)
  return around
}

export const overlaps = (a: Prefix, b: Prefix): boolean =>
  a.family === b.family && a.first <= b.last && b.first <= a.last

export const containsAddress = (p: Prefix, a: Address): boolean =>
  p.family === a.family && p.first <= a.value && a.value <= p.last

/** Sorts by family, first address and length, so that a prefix comes before the ones inside it. */
export function comparePrefixes(a: Prefix, b: Prefix): number {
  if (a.family !== b.family) return a.family - b.family
  if (a.first !== b.first) return a.first < b.first ? -1 : 1
  return a.length - b.length
}

/** Removes every prefix that is contained in another prefix, and sorts the rest. */
export function outermostPrefixes(prefixes: readonly Prefix[]): Prefix[] {
  const kept: Prefix[] = []
  for (const prefix of [...prefixes].sort(comparePrefixes)) {
    const last = kept.at(-1)
    if (!last || !contains(last, prefix)) kept.push(prefix)
  }
  return kept
}

/** Returns the fewest prefixes that cover all addresses of `outer` except those in `holes`. */
export function excludePrefixes(outer: Prefix, holes: readonly Prefix[]): Prefix[] {
  const inside = holes.filter((hole) => overlaps(hole, outer))
  if (inside.length === 0) return [outer]
  if (inside.some((hole) => contains(hole, outer))) return []
  return [outer.first, outer.last].flatMap((value) =>
    excludePrefixes(prefix(outer.family, value, outer.length + 1), inside),
  )
}
