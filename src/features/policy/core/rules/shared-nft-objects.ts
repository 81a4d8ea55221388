/**
 * Collects the nftables sets and chains that policy rules refer to. Those with identical contents are created once.
 */

import type { NftTableChain, NftTableObjects } from '../../../../core/kernel/tables/table.ts'
import { fnv1a } from '../../../../core/text/fnv1a.ts'
import { allocateUniqueName } from '../allowed/object-names.ts'

/**
 * The contents of an nftables set, with their hash. Hashing is slow, so callers should cache this object for a large
 * set.
 */
export interface NftSetWithHash {
  readonly type: string
  readonly elements: readonly string[]
  readonly text: string
  readonly hash: number
}

export function makeNftSetWithHash(type: string, elements: readonly string[]): NftSetWithHash {
  const text = [type, ...elements].join()
  return { type, elements, text, hash: fnv1a(text) }
}

export class SharedNftObjects implements NftTableObjects {
  readonly sets: NftTableObjects['sets'][number][] = []
  /** The chains in dependency order: if chain A jumps to chain B, then B comes first. */
  readonly chains: NftTableChain[] = []
  readonly #nameByContents = new Map<string, string>()
  readonly #names = new Set<string>()
  readonly #suffix: string

  /** `suffix` goes into every generated nftables name, so that two instances of this class produce different names. */
  constructor(suffix: string) {
    this.#suffix = suffix
  }

  /** Adds an nftables set, or reuses an identical one. Returns the set's name. */
  addSet(kind: string, { type, elements, text, hash }: NftSetWithHash): string {
    const known = this.#nameByContents.get(text)
    if (known) return known
    const name = this.#allocateName(kind, text, hash)
    this.sets.push({ name, type, elements })
    return name
  }

  /** Adds a chain unless an equal chain exists, and returns its name. */
  addChain(kind: string, rules: readonly string[]): string {
    const text = rules.join('\n')
    const known = this.#nameByContents.get(text)
    if (known) return known
    const name = this.#allocateName(kind, text, fnv1a(text))
    this.chains.push({ name, rules })
    return name
  }

  #allocateName(kind: string, text: string, hash: number): string {
    const name = allocateUniqueName(kind + this.#suffix, hash, this.#names)
    this.#nameByContents.set(text, name)
    return name
  }
}
