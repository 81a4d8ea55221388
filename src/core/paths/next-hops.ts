/** Knows which interface leads to each next hop, as far as the kernel was asked. */

import type { NextHopAnswer, NextHopQuestion } from '../host/route.ts'
import { type Address, isLinkLocal } from '../ip/address.ts'
import { hostPrefix, type Prefix } from '../ip/prefix.ts'
import { PrefixTrie } from '../ip/prefix-trie.ts'

/** `unknown`: the kernel has not answered yet. */
export type Reach = { readonly ifindex: number } | 'off-link' | 'unknown'

/**
 * A next hop as announced by its node. A link-local address does not tell its link, so it is looked for on the link of
 * the same node's IPv4 next hop, `beside`. Two nodes on different links may have the same link-local address.
 */
export interface Hop {
  readonly address: Address
  readonly beside: Address | undefined
}

export function hopsOf(nextHops: readonly Address[]): Hop[] {
  const v4 = nextHops.find(({ family }) => family === 4)
  return nextHops.map((address) => ({
    address,
    beside: address.family === 6 && isLinkLocal(address) ? v4 : undefined,
  }))
}

interface Known extends Hop {
  users: number
  reach: Reach
}

export class NextHops {
  readonly #hops = new Map<string, Known>()
  readonly #trie = new PrefixTrie<Set<string>>()
  /** Next hops to look up, because they are new or the kernel has changed. */
  readonly #due = new Set<string>()
  #uplink = 0

  /** Sets the link of link-local next hops whose node has no IPv4 next hop. */
  set uplink(ifindex: number) {
    if (ifindex === this.#uplink) return
    this.#uplink = ifindex
    for (const [text, hop] of this.#hops) if (isScoped(hop)) this.#due.add(text)
  }

  use(hop: Hop): void {
    const text = hopText(hop)
    const known = this.#hops.get(text)
    if (known) {
      known.users += 1
      return
    }
    this.#hops.set(text, { ...hop, users: 1, reach: 'unknown' })
    this.#due.add(text)
    const key = hostPrefix(hop.address)
    this.#trie.set(key, (this.#trie.get(key) ?? new Set()).add(text))
  }

  release(hop: Hop): void {
    const text = hopText(hop)
    const known = this.#hops.get(text)
    if (!known) return
    known.users -= 1
    if (known.users > 0) return
    this.#hops.delete(text)
    this.#due.delete(text)
    const key = hostPrefix(hop.address)
    const rest = this.#trie.get(key)
    rest?.delete(text)
    if (rest?.size === 0) this.#trie.delete(key)
  }

  reach(hop: Hop): Reach {
    return this.#hops.get(hopText(hop))?.reach ?? 'unknown'
  }

  /**
   * True if a next hop inside `prefix` is on a link of this host, according to the kernel or to `isOnNetwork`. Others
   * are ignored, because a node can put any address into its record.
   */
  anyInUse(prefix: Prefix, isOnNetwork: (hop: Address) => boolean): boolean {
    for (const texts of this.#trie.covered(prefix)) {
      for (const text of texts) {
        const hop = this.#hops.get(text)
        if (hop && (typeof hop.reach === 'object' || isOnNetwork(hop.address))) return true
      }
    }
    return false
  }

  usesLink(ifindex: number): boolean {
    for (const { reach } of this.#hops.values()) {
      if (typeof reach === 'object' && reach.ifindex === ifindex) return true
    }
    return false
  }

  links(): number[] {
    const found = new Set<number>()
    for (const { reach } of this.#hops.values()) {
      if (typeof reach === 'object') found.add(reach.ifindex)
    }
    return [...found].sort((a, b) => a - b)
  }

  get areKnown(): boolean {
    for (const { reach } of this.#hops.values()) if (reach === 'unknown') return false
    return true
  }

  anyOffLink(): boolean {
    for (const { reach } of this.#hops.values()) if (reach === 'off-link') return true
    return false
  }

  /** Makes all next hops be looked up again. The old answers count until then. */
  doubt(): void {
    for (const text of this.#hops.keys()) this.#due.add(text)
  }

  /**
   * Returns the lookups to request, and marks them as requested. `lost`: link-local next hops that are no longer on a
   * link, because the IPv4 next hop beside them is not.
   */
  ask(): { readonly questions: readonly NextHopQuestion[]; readonly lost: readonly Address[] } {
    const questions = new Map<string, NextHopQuestion>()
    const lost: Address[] = []
    for (const text of this.#due) {
      const hop = this.#hops.get(text)
      if (!hop) continue
      const ifindex = this.#linkOf(hop)
      // The next hop beside it is being looked up. The answer makes this one due again.
      if (ifindex === 'unknown') continue
      if (ifindex === 'off-link') {
        if (hop.reach !== 'off-link') lost.push(hop.address)
        hop.reach = 'off-link'
        continue
      }
      const question = { nextHop: hop.address, ifindex }
      questions.set(questionText(question), question)
    }
    this.#due.clear()
    return { questions: [...questions.values()], lost }
  }

  /** Handles an answer. Returns the next hops whose link changed. */
  answer({ question, ifindex }: NextHopAnswer): Address[] {
    const moved: Address[] = []
    for (const text of this.#trie.get(hostPrefix(question.nextHop)) ?? []) {
      const hop = this.#hops.get(text)
      if (!hop || this.#linkOf(hop) !== question.ifindex) continue
      if (this.#settle(hop, ifindex)) moved.push(hop.address)
    }
    return moved
  }

  #settle(hop: Known, ifindex: number | undefined): boolean {
    const before = hop.reach
    hop.reach = ifindex === undefined ? 'off-link' : { ifindex }
    const same = typeof before === 'object' ? before.ifindex === ifindex : before === hop.reach
    if (!same && hop.address.family === 4) this.#followers(hop.address)
    return !same
  }

  #followers(address: Address): void {
    for (const [text, { beside }] of this.#hops) {
      if (beside?.text === address.text) this.#due.add(text)
    }
  }

  /** The link to look on, or 0 if the kernel decides. */
  #linkOf(hop: Known): number | 'off-link' | 'unknown' {
    if (!isScoped(hop)) return 0
    if (!hop.beside) return this.#uplink === 0 ? 'off-link' : this.#uplink
    const reach = this.reach({ address: hop.beside, beside: undefined })
    return typeof reach === 'object' ? reach.ifindex : reach
  }
}

const isScoped = ({ address }: Hop): boolean => address.family === 6 && isLinkLocal(address)

const hopText = ({ address, beside }: Hop): string =>
  beside ? `${address.text} beside ${beside.text}` : address.text

const questionText = ({ nextHop, ifindex }: NextHopQuestion): string => `${nextHop.text}%${ifindex}`
