/** Parses addresses and prefixes that are constants in a program. Throws if one is invalid. */

import { type Address, parseAddress } from '../src/core/ip/address.ts'
import { type Prefix, parsePrefix } from '../src/core/ip/prefix.ts'

export function parsePrefixOrThrow(text: string): Prefix {
  const prefix = parsePrefix(text)
  if (!prefix) throw new Error(`${text} is no prefix`)
  return prefix
}

export function parseAddressOrThrow(text: string): Address {
  const address = parseAddress(text)
  if (!address) throw new Error(`${text} is no address`)
  return address
}
