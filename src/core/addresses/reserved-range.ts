/** Reserved address ranges, whose addresses are granted only when requested explicitly. */

import { type Address, type Family, parseAddressRange } from '../ip/address.ts'
import { type Prefix, parsePrefix } from '../ip/prefix.ts'

/** An inclusive range of reserved addresses. */
export type ReservedRange =
  | {
      readonly type: 'addresses'
      readonly family: Family
      readonly first: bigint
      readonly last: bigint
    }
  /**
   * A range given as offsets from the first address of the node's current subnet. In 10.0.4.0/22, offset 10 is
   * 10.0.4.10.
   */
  | { readonly type: 'offsets'; readonly first: bigint; readonly last: bigint }

/** Parses an address, a prefix, `first-last`, or offsets from the start of the subnet: `+10`, `+10-+20`. */
export function parseReservedRange(text: string): ReservedRange | undefined {
  const offsets = /^\+([0-9]{1,9})(?:-\+([0-9]{1,9}))?$/.exec(text)
  if (offsets) {
    const first = BigInt(offsets[1] ?? '')
    const last = BigInt(offsets[2] ?? offsets[1] ?? '')
    return first <= last ? { type: 'offsets', first, last } : undefined
  }
  const prefix = parsePrefix(text)
  if (prefix) return { type: 'addresses', ...prefix }
  const range = parseAddressRange(text)
  return range && addressRange(range.first, range.last)
}

export function endOfReservedRange(
  reservedRanges: readonly ReservedRange[],
  subnet: Prefix,
  value: bigint,
): bigint | undefined {
  let until: bigint | undefined
  for (const reserve of reservedRanges) {
    if (reserve.type === 'addresses' && reserve.family !== subnet.family) continue
    const base = reserve.type === 'offsets' ? subnet.first : 0n
    const last = base + reserve.last
    if (base + reserve.first <= value && value <= last && (until === undefined || until < last))
      until = last
  }
  return until
}

const addressRange = (first: Address, last: Address): ReservedRange => ({
  type: 'addresses',
  family: first.family,
  first: first.value,
  last: last.value,
})
