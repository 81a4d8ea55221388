/** Encodes addresses of one prefix compactly: a dense list costs one byte per address. */

import { type Address, address } from './address.ts'
import type { Prefix } from './prefix.ts'

export interface PackedAddressList {
  readonly prefix: Prefix
  /**
   * The addresses in ascending order, delta-encoded in LEB128. The first delta is relative to the start of the prefix.
   */
  readonly packed: Uint8Array
}

/**
 * Encodes addresses compactly. They must be in ascending order and inside `prefix`. Addresses that do not fit into
 * `bytesMax` are dropped.
 */
export function packAddresses(
  prefix: Prefix,
  sorted: Iterable<Address>,
  bytesMax = Number.POSITIVE_INFINITY,
): PackedAddressList {
  const bytes: number[] = []
  let before = prefix.first
  for (const { value } of sorted) {
    const number = encodeLeb128(value - before)
    if (bytes.length + number.length > bytesMax) break
    bytes.push(...number)
    before = value
  }
  return { prefix, packed: Uint8Array.from(bytes) }
}

/** Yields the addresses of a packed list, which must be well formed. */
export function* addressesIn({ prefix, packed }: PackedAddressList): Generator<Address> {
  for (const value of decodeValues(prefix, packed)) {
    if (value === undefined) return
    yield address(prefix.family, value)
  }
}

/** True if the list is ascending, without duplicates, inside its prefix and in the shortest encoding. */
export function isAddressListWellFormed({ prefix, packed }: PackedAddressList): boolean {
  for (const value of decodeValues(prefix, packed)) if (value === undefined) return false
  return true
}

export const areAddressListsEqual = (
  a: readonly PackedAddressList[],
  b: readonly PackedAddressList[],
): boolean =>
  a.length === b.length && a.every((list, at) => comparisonKeyOf(list) === comparisonKeyOf(b[at]))

const comparisonKeyOf = (list: PackedAddressList | undefined): string =>
  list ? `${list.prefix.text} ${list.packed.join()}` : ''

/** Decodes a packed address list into integers. At the first malformed item, it yields undefined and stops. */
function* decodeValues(prefix: Prefix, packed: Uint8Array): Generator<bigint | undefined> {
  let value = prefix.first
  for (let at = 0; at < packed.length; ) {
    const isFirst = at === 0
    let distance = 0n
    let shift = 0n
    let byte = 0x80
    while (byte >= 0x80 && at < packed.length && shift <= 126n) {
      byte = packed[at] ?? 0
      distance |= BigInt(byte & 0x7f) << shift
      shift += 7n
      at += 1
    }
    value += distance
    const isOverlong = byte === 0 && shift > 7n
    if (byte >= 0x80 || isOverlong || (distance === 0n && !isFirst) || value > prefix.last) {
      yield undefined
      return
    }
    yield value
  }
}

function encodeLeb128(distance: bigint): number[] {
  const bytes: number[] = []
  let rest = distance
  while (rest >= 0x80n) {
    bytes.push(Number(rest & 0x7fn) | 0x80)
    rest >>= 7n
  }
  return [...bytes, Number(rest)]
}
