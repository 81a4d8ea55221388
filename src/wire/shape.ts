/** Checks decoded msgpack values. Each function returns the value with its type, or throws MalformedError. */

import { type Address, parseAddress } from '../core/ip/address.ts'
import { type Prefix, parsePrefix } from '../core/ip/prefix.ts'

/** Thrown on malformed input. The decoders in this folder catch it and return a failure result. */
export class MalformedError extends Error {}

export function throwMalformed(what: string): never {
  throw new MalformedError(what)
}

export function expectMap(value: unknown, what: string): Record<string, unknown> {
  if (typeof value !== 'object' || value === null) return throwMalformed(`${what} is not a map`)
  // Accept only plain objects, because msgpack can also decode to other objects, such as a Date, Set or Error.
  return Object.getPrototypeOf(value) === Object.prototype
    ? (value as Record<string, unknown>)
    : throwMalformed(`${what} is not a map`)
}

export function expectList<T>(
  value: unknown,
  countMax: number,
  what: string,
  decodeItem: (value: unknown) => T,
): T[] {
  if (!Array.isArray(value)) return throwMalformed(`${what} is not a list`)
  if (value.length > countMax) return throwMalformed(`${what} has more than ${countMax} items`)
  return value.map((each) => decodeItem(each))
}

/** Checks for a tuple: an array whose elements the caller validates individually. */
export const expectTuple = (value: unknown, countMax: number, what: string): unknown[] =>
  expectList(value, countMax, what, (part) => part)

export function expectString(value: unknown, lengthMax: number, what: string): string {
  return typeof value === 'string' && value.length <= lengthMax
    ? value
    : throwMalformed(`${what} is not a text of at most ${lengthMax} characters`)
}

/** Rejects control, format and bidirectional characters, which a terminal would obey or hide. */
export function expectPrintable(value: unknown, lengthMax: number, what: string): string {
  const checked = expectString(value, lengthMax, what)
  return isPrintable(checked) ? checked : throwMalformed(`${what} is not printable`)
}

/**
 * True if there are no control, format, bidirectional, private, unassigned or invisible characters and no line breaks.
 */
export const isPrintable = (value: string): boolean =>
  // Test for ASCII first, so that a start need not compile the Unicode pattern.
  /^[ -~]*$/.test(value) ||
  !/[\p{C}\p{Zl}\p{Zp}\p{Default_Ignorable_Code_Point}\u2800]/u.test(value)

/**
 * Accepts only a canonically spelled TCP multiaddr with an IPv4 or IPv6 address, such as `/ip4/10.0.1.71/tcp/7871`.
 */
export function expectMultiaddr(value: unknown, what: string): string {
  const written = expectString(value, 64, what)
  const [, family, address, port] =
    /^\/ip([46])\/([0-9a-f.:]+)\/tcp\/([1-9][0-9]{0,4})$/.exec(written) ?? []
  const parsed = address === undefined ? undefined : parseAddress(address)
  const isCanonical = parsed?.text === address && parsed?.family === Number(family)
  return isCanonical && Number(port) < 65_536
    ? written
    : throwMalformed(`${what} is no address and port`)
}

export function expectNonNegativeInteger(value: unknown, what: string): number {
  return typeof value === 'number' && Number.isSafeInteger(value) && value >= 0
    ? value
    : throwMalformed(`${what} is not a natural number`)
}

export function expectBoolean(value: unknown, what: string): boolean {
  return typeof value === 'boolean' ? value : throwMalformed(`${what} is not a boolean`)
}

/** Checks for binary data and copies it, because msgpackr returns a view of the received buffer. */
export function expectBytes(value: unknown, lengthMax: number, what: string): Uint8Array {
  if (!(value instanceof Uint8Array)) return throwMalformed(`${what} is not binary`)
  return value.length <= lengthMax ? new Uint8Array(value) : throwMalformed(`${what} is too long`)
}

export function expectCanonicalPrefix(value: unknown, what: string): Prefix {
  const parsed = parsePrefix(expectString(value, 64, what))
  return parsed && parsed.text === value
    ? parsed
    : throwMalformed(`${what} is not a canonical prefix`)
}

export function expectCanonicalAddress(value: unknown, what: string): Address {
  const parsed = parseAddress(expectString(value, 64, what))
  return parsed && parsed.text === value
    ? parsed
    : throwMalformed(`${what} is not a canonical address`)
}

export const expectIntegerAtMost = (value: unknown, max: number, what: string): number => {
  const number = expectNonNegativeInteger(value, what)
  return number <= max ? number : throwMalformed(`${what} is above ${max}`)
}
