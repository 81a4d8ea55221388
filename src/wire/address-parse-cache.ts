/** Caches parsed prefixes and addresses, because most stay the same between versions of a node's record. */

import QuickLRU from 'quick-lru'
import type { Address } from '../core/ip/address.ts'
import type { Prefix } from '../core/ip/prefix.ts'
import { expectCanonicalAddress, expectCanonicalPrefix } from './shape.ts'

/**
 * The capacity of each cache in `AddressParseCache`. A node's record adds only a few prefixes and addresses, of about
 * 200 bytes each.
 */
const cacheSizeMax = 2_048

export class AddressParseCache {
  readonly #prefixes = new QuickLRU<unknown, Prefix>({ maxSize: cacheSizeMax })
  readonly #addresses = new QuickLRU<unknown, Address>({ maxSize: cacheSizeMax })

  /** Parses a prefix in canonical notation. Throws MalformedError for anything else. */
  prefix(value: unknown, what: string): Prefix {
    return (
      this.#prefixes.get(value) ?? addToCache(this.#prefixes, expectCanonicalPrefix(value, what))
    )
  }

  /** Parses an address in canonical notation. Throws MalformedError for anything else. */
  address(value: unknown, what: string): Address {
    return (
      this.#addresses.get(value) ?? addToCache(this.#addresses, expectCanonicalAddress(value, what))
    )
  }
}

function addToCache<T extends { readonly text: string }>(
  cache: QuickLRU<unknown, T>,
  parsed: T,
): T {
  cache.set(parsed.text, parsed)
  return parsed
}
