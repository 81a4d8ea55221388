/** Cheap first tests, for the base chains that every packet of the host passes. */

import { addressBitLength } from '../../ip/address.ts'
import { enclosingPrefix, type Prefix } from '../../ip/prefix.ts'
import { families } from './table.ts'

/** Where the addresses begin in the IP header, in bits. */
const offsets = { saddr: { 4: 96, 6: 64 }, daddr: { 4: 128, 6: 192 } } as const

/**
 * Returns a match for each family, which passes all packets whose address is in one of `prefixes`, and few others.
 * It compares the address's first 32 bits without asking for the family, at half the cost of `ip saddr`.
 */
export const addressPrechecks = (
  field: keyof typeof offsets,
  prefixes: readonly Prefix[],
): string[] =>
  families.flatMap((v) => {
    const around = enclosingPrefix(prefixes.filter(({ family }) => family === v))
    if (!around) return []
    const firstWord = (bits: bigint) =>
      `0x${(bits >> BigInt(addressBitLength(v) - 32)).toString(16)}`
    const mask = ((1n << BigInt(addressBitLength(v))) - 1n) ^ (around.last - around.first)
    return `@nh,${offsets[field][v]},32 & ${firstWord(mask)} == ${firstWord(around.first)}`
  })
