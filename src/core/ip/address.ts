/** One IPv4 or IPv6 address: parsed strictly, printed canonically (RFC 5952), compared as an integer. */

// Import ip-num's modules directly. Its index builds objects for all special-purpose ranges, which would add 12 ms to
// every start.
import { dottedDecimalNotationToBinaryString } from 'ip-num/dist/src/BinaryUtils.js'
import { expandIPv6Number } from 'ip-num/dist/src/IPv6Utils.js'
import { Validator } from 'ip-num/dist/src/Validator.js'

export type Family = 4 | 6

export interface Address {
  readonly family: Family
  readonly value: bigint
  /** Canonical text; equal addresses have equal text, so it serves as the key in maps. */
  readonly text: string
}

export const addressBitLength = (family: Family): number => (family === 4 ? 32 : 128)

/** Parses an address, or returns undefined. Zones, leading zeros and surrounding whitespace are rejected. */
export function parseAddress(text: string): Address | undefined {
  if (text.length > 45) return undefined
  return text.includes(':') ? (parseCanonicalV6(text) ?? parseV6(text)) : parseV4(text)
}

/** Parses an inclusive range, such as `10.0.0.5-10.0.0.9`. A single address counts as a range too. */
export function parseAddressRange(text: string): { first: Address; last: Address } | undefined {
  const ends = text.split('-').map(parseAddress)
  const first = ends[0]
  const last = ends.at(-1)
  if (!first || !last || ends.length > 2) return undefined
  const [isValid] =
    first.family === 4
      ? Validator.isValidIPv4RangeString(text)
      : Validator.isValidIPv6RangeString(text)
  // Also accept a range of a single address, which ip-num's validator rejects.
  return isValid || first.text === last.text ? { first, last } : undefined
}

export function address(family: Family, value: bigint): Address {
  return { family, value, text: family === 4 ? formatV4(Number(value)) : formatV6(value) }
}

export function compareAddresses(a: Address, b: Address): number {
  if (a.family !== b.family) return a.family - b.family
  return a.value < b.value ? -1 : a.value > b.value ? 1 : 0
}

export const includesAddress = (all: readonly Address[], { text }: Address): boolean =>
  all.some((one) => one.text === text)

export const isLoopback = (a: Address): boolean =>
  a.family === 4 ? a.value >> 24n === 127n : a.value === 1n

export const isLinkLocal = (a: Address): boolean =>
  a.family === 6 ? a.value >> 118n === 0x3fan : a.value >> 16n === 0xa9fen

/**
 * True for loopback, unspecified, multicast and limited broadcast addresses: they are never next hops, and no other
 * host can reach them.
 */
export function isUnroutable(a: Address): boolean {
  if (a.family === 6) return a.value <= 1n || a.value >> 120n === 0xffn
  const octet = Number(a.value >> 24n)
  return octet === 0 || octet === 127 || octet >= 224
}

/**
 * True for loopback, link-local, private (RFC 1918, RFC 4193) and shared (RFC 6598) addresses, which the internet does
 * not route.
 */
export function isPrivate(a: Address): boolean {
  if (isLinkLocal(a)) return true
  if (a.family === 6) return a.value === 1n || a.value >> 121n === 0x7en
  return privateV4Ranges.some(([first, length]) => a.value >> BigInt(32 - length) === first)
}

/**
 * 127.0.0.0/8, 10.0.0.0/8, 172.16.0.0/12, 192.168.0.0/16 and 100.64.0.0/10, each as `[network bits, prefix length]`.
 */
const privateV4Ranges: readonly (readonly [bigint, number])[] = [
  [127n, 8],
  [10n, 8],
  [0xac1n, 12],
  [0xc0a8n, 16],
  [0x6440n >> 6n, 10],
]

function parseV4(text: string): Address | undefined {
  const [isValid] = Validator.isValidIPv4String(text)
  return isValid ? address(4, BigInt(`0b${dottedDecimalNotationToBinaryString(text)}`)) : undefined
}

/**
 * Parses canonical text, and checks it by formatting it again. This avoids ip-num's IPv6 patterns, which take 15 ms to
 * compile.
 */
function parseCanonicalV6(text: string): Address | undefined {
  const [head = '', tail = ''] = text
    .split('::')
    .map((part) => part.replace(/([^:]+):?/g, (_, group: string) => group.padStart(4, '0')))
  const digits = head + tail.padStart(32 - head.length, '0')
  const parsed = /^[0-9a-f]{32}$/.test(digits) ? address(6, BigInt(`0x${digits}`)) : undefined
  return parsed?.text === text ? parsed : undefined
}

function parseV6(text: string): Address | undefined {
  const [isValid] = Validator.isValidIPv6String(text)
  // Reject a zone such as `%eth0`. ip-num accepts it, but it has no meaning on other hosts.
  if (!isValid || text.includes('%')) return undefined
  return address(6, BigInt(`0x${expandIPv6Number(text).replaceAll(':', '')}`))
}

function formatV4(value: number): string {
  return `${value >>> 24}.${(value >>> 16) & 255}.${(value >>> 8) & 255}.${value & 255}`
}

function formatV6(value: bigint): string {
  const groups: number[] = []
  for (let shift = 112n; shift >= 0n; shift -= 16n) groups.push(Number((value >> shift) & 0xffffn))
  const run = longestZeroRun(groups)
  if (run.length < 2) return groups.map(hex).join(':')
  const head = groups.slice(0, run.start).map(hex).join(':')
  const tail = groups
    .slice(run.start + run.length)
    .map(hex)
    .join(':')
  return `${head}::${tail}`
}

const hex = (group: number): string => group.toString(16)

function longestZeroRun(groups: readonly number[]): { start: number; length: number } {
  let best = { start: 0, length: 0 }
  let start = 0
  for (let index = 0; index <= groups.length; index += 1) {
    if (groups[index] === 0) continue
    if (index - start > best.length) best = { start, length: index - start }
    start = index + 1
  }
  return best
}
