/** Caches recently verified entries and authors. In a burst, many peers send the same entry. */

import QuickLRU from 'quick-lru'
import type { Body, Entry } from '../core/records/record.ts'
import { Parsed } from './shape.ts'
import { Author } from './signature.ts'

/** About 1 KiB each. */
const entriesMax = 512
const authorsMax = 512

/** The peer that sent an entry and whose limit its verification counts against. */
export interface SignatureLimit {
  /** Called before this many signatures are checked. Returns false if the peer exceeded its limit. */
  mayCheck(body: Body, signatures: number): boolean
  noteForgery(): void
}

export class Verified {
  readonly parsed = new Parsed()
  readonly #entries = new QuickLRU<string, Entry>({ maxSize: entriesMax })
  readonly #authors = new QuickLRU<string, Author>({ maxSize: authorsMax })

  /** `hash` covers the whole envelope with its signature. */
  entry(hash: string): Entry | undefined {
    return this.#entries.get(hash)
  }

  /** Must be called only after the signature was checked. Otherwise forged entries could displace valid ones. */
  add(entry: Entry, author: Author): void {
    this.#entries.set(entry.hash, entry)
    this.#authors.set(nameOf(author.publicKey), author)
  }

  author(publicKey: Uint8Array): Author {
    return this.#authors.get(nameOf(publicKey)) ?? new Author(publicKey)
  }
}

const nameOf = (publicKey: Uint8Array): string => Buffer.from(publicKey).toString('latin1')
