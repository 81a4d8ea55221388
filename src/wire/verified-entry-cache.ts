/**
 * Caches recently verified records and tombstones, and their signers' keys. This saves signature checks when many peers
 * send the same record in a burst.
 */

import QuickLRU from 'quick-lru'
import type { RecordOrTombstone, SignedEntry } from '../core/records/record.ts'
import { AddressParseCache } from './address-parse-cache.ts'
import { SignerIdentity } from './signer-identity.ts'

/** The sizes of the caches of verified entries and of their authors. Each cached item takes about 1 KiB. */
const entriesMax = 512
const authorsMax = 512

/** Limits the rate at which one peer can make us verify the signatures of records and tombstones. */
export interface RateLimitOnSignatureChecks {
  /** Called before verifying `signatures` signatures. Returns false if the peer has exceeded its limit. */
  mayVerify(body: RecordOrTombstone, signatures: number): boolean
  recordForgery(): void
}

export class VerifiedEntryCache {
  readonly parseCache = new AddressParseCache()
  readonly #entries = new QuickLRU<string, SignedEntry>({ maxSize: entriesMax })
  readonly #authors = new QuickLRU<string, SignerIdentity>({ maxSize: authorsMax })

  /** Looks up a verified entry by the hash of its whole envelope, including the signature. */
  findEntry(hash: string): SignedEntry | undefined {
    return this.#entries.get(hash)
  }

  /**
   * Caches a signed record or tombstone, and its signer. Verify the signature before calling this, or forgeries could
   * push valid entries out of the cache.
   */
  add(entry: SignedEntry, author: SignerIdentity): void {
    this.#entries.set(entry.hash, entry)
    this.#authors.set(cacheKeyOf(author.publicKey), author)
  }

  signerFor(publicKey: Uint8Array): SignerIdentity {
    return this.#authors.get(cacheKeyOf(publicKey)) ?? new SignerIdentity(publicKey)
  }
}

const cacheKeyOf = (publicKey: Uint8Array): string => Buffer.from(publicKey).toString('latin1')
