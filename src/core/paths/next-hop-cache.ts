/** Caches the kernel's lookups of which interface leads to each next hop. */

import { type Address, isLinkLocal } from '../ip/address.ts'
import { type Prefix, singleAddressPrefix } from '../ip/prefix.ts'
import { PrefixTrie } from '../ip/prefix-trie.ts'
import type { NextHopAnswer, NextHopQuery } from '../kernel/route.ts'
import { kernelRequestBatchSize } from '../step/batched-work-queue.ts'

/**
 * The interface on which a next hop is directly reachable, or `off-link` if there is none. `unknown` means that the
 * kernel has not answered the lookup yet.
 */
export type NextHopReachability = { readonly ifindex: number } | 'off-link' | 'unknown'

/**
 * A next hop as announced by its node. If `address` is IPv6 link-local, it does not tell us which interface to use, so
 * we use the interface that reaches the node's `ipv4NextHop`.
 */
export interface AnnouncedNextHop {
  readonly address: Address
  readonly ipv4NextHop: Address | undefined
}

export function announcedNextHops(nextHops: readonly Address[]): AnnouncedNextHop[] {
  const v4 = nextHops.find(({ family }) => family === 4)
  return nextHops.map((address) => ({
    address,
    ipv4NextHop: address.family === 6 && isLinkLocal(address) ? v4 : undefined,
  }))
}

interface CachedNextHop extends AnnouncedNextHop {
  referenceCount: number
  reachability: NextHopReachability
}

export class NextHopCache {
  readonly #hops = new Map<string, CachedNextHop>()
  readonly #trie = new PrefixTrie<Set<string>>()
  /**
   * The next hops whose interface must be looked up, because they are new or the kernel's network state has changed.
   */
  readonly #pendingLookups = new Set<string>()
  /**
   * Maps a node's IPv4 address to the node's IPv6 link-local addresses. We assume that one interface reaches them all.
   * So when the interface for the IPv4 address changes, we look up the link-local addresses again.
   */
  readonly #linkLocalHopsByIpv4 = new Map<string, Set<string>>()
  /**
   * Counts the next hops by interface index, with separate keys for off-link and unknown next hops. A key is deleted
   * when its count reaches zero.
   */
  readonly #hopCountsByInterface = new Map<number | 'off-link' | 'unknown', number>()
  #uplink = 0

  /**
   * Sets the interface that leads to other hosts. It is the default interface for IPv6 link-local next hops, which do
   * not identify an interface themselves.
   */
  set uplink(ifindex: number) {
    if (ifindex === this.#uplink) return
    this.#uplink = ifindex
    for (const [text, hop] of this.#hops) if (isIpv6LinkLocal(hop)) this.#pendingLookups.add(text)
  }

  retain(hop: AnnouncedNextHop): void {
    const text = nextHopKey(hop)
    const known = this.#hops.get(text)
    if (known) {
      known.referenceCount += 1
      return
    }
    this.#hops.set(text, { ...hop, referenceCount: 1, reachability: 'unknown' })
    this.#adjustHopCount('unknown', 1)
    this.#pendingLookups.add(text)
    const beside = hop.ipv4NextHop?.text
    if (beside)
      this.#linkLocalHopsByIpv4.set(
        beside,
        (this.#linkLocalHopsByIpv4.get(beside) ?? new Set()).add(text),
      )
    const key = singleAddressPrefix(hop.address)
    this.#trie.set(key, (this.#trie.get(key) ?? new Set()).add(text))
  }

  release(hop: AnnouncedNextHop): void {
    const text = nextHopKey(hop)
    const known = this.#hops.get(text)
    if (!known) return
    known.referenceCount -= 1
    if (known.referenceCount > 0) return
    this.#hops.delete(text)
    this.#adjustHopCount(known.reachability, -1)
    this.#pendingLookups.delete(text)
    const beside = hop.ipv4NextHop?.text ?? ''
    this.#linkLocalHopsByIpv4.get(beside)?.delete(text)
    if (this.#linkLocalHopsByIpv4.get(beside)?.size === 0) this.#linkLocalHopsByIpv4.delete(beside)
    const key = singleAddressPrefix(hop.address)
    const rest = this.#trie.get(key)
    rest?.delete(text)
    if (rest?.size === 0) this.#trie.delete(key)
  }

  reachabilityOf(hop: AnnouncedNextHop): NextHopReachability {
    return this.#hops.get(nextHopKey(hop))?.reachability ?? 'unknown'
  }

  /**
   * True if `prefix` contains a next hop on one of this host's own links. Off-link next hops do not count: a node can
   * announce any address as its next hop, so they cannot be trusted.
   */
  hasOnLinkHopIn(prefix: Prefix, isOnNetwork: (hop: Address) => boolean): boolean {
    for (const texts of this.#trie.valuesWithin(prefix)) {
      for (const text of texts) {
        const hop = this.#hops.get(text)
        if (hop && (typeof hop.reachability === 'object' || isOnNetwork(hop.address))) return true
      }
    }
    return false
  }

  usesLink(ifindex: number): boolean {
    return this.#hopCountsByInterface.has(ifindex)
  }

  links(): number[] {
    return [...this.#hopCountsByInterface.keys()]
      .filter((key) => typeof key === 'number')
      .sort((a, b) => a - b)
  }

  get areAllResolved(): boolean {
    return !this.#hopCountsByInterface.has('unknown')
  }

  hasOffLinkHop(): boolean {
    return this.#hopCountsByInterface.has('off-link')
  }

  /** Schedules a new lookup of all next hops. The cached results stay in use until then. */
  markStale(): void {
    for (const text of this.#hops.keys()) this.#pendingLookups.add(text)
  }

  /**
   * Returns the next hops to look up in the kernel (`questions`), and marks them as requested.
   *
   * `lost` lists the IPv6 link-local next hops that need no lookup: they must be off-link, because the same node's
   * IPv4 next hop is off-link.
   */
  takeLookupBatch(): {
    readonly questions: readonly NextHopQuery[]
    readonly lost: readonly Address[]
  } {
    const questions = new Map<string, NextHopQuery>()
    const lost: Address[] = []
    for (const text of this.#pendingLookups) {
      if (questions.size >= kernelRequestBatchSize) break
      this.#pendingLookups.delete(text)
      const hop = this.#hops.get(text)
      if (!hop) continue
      const ifindex = this.#lookupInterfaceOf(hop)
      // Skip this link-local next hop for now, because its interface is unknown until the same node's IPv4 next hop
      // has been looked up. It is queued again when that result arrives.
      if (ifindex === 'unknown') continue
      if (ifindex === 'off-link') {
        if (this.#setInterface(hop, undefined)) lost.push(hop.address)
        continue
      }
      const question = { nextHop: hop.address, ifindex }
      questions.set(queryKey(question), question)
    }
    return { questions: [...questions.values()], lost }
  }

  /** Stores the result of a kernel lookup. Returns the next hops whose interface has changed. */
  storeLookupResult({ question, ifindex }: NextHopAnswer): Address[] {
    const moved: Address[] = []
    for (const text of this.#trie.get(singleAddressPrefix(question.nextHop)) ?? []) {
      const hop = this.#hops.get(text)
      if (!hop || this.#lookupInterfaceOf(hop) !== question.ifindex) continue
      if (this.#setInterface(hop, ifindex)) moved.push(hop.address)
    }
    return moved
  }

  /** Records the interface that leads to the next hop. Returns true if it has changed. */
  #setInterface(hop: CachedNextHop, ifindex: number | undefined): boolean {
    if (linkOf(hop.reachability) === (ifindex ?? 'off-link')) return false
    this.#adjustHopCount(hop.reachability, -1)
    hop.reachability = ifindex === undefined ? 'off-link' : { ifindex }
    this.#adjustHopCount(hop.reachability, 1)
    for (const text of this.#linkLocalHopsByIpv4.get(hop.address.text) ?? [])
      this.#pendingLookups.add(text)
    return true
  }

  #adjustHopCount(reach: NextHopReachability, by: 1 | -1): void {
    const count = (this.#hopCountsByInterface.get(linkOf(reach)) ?? 0) + by
    if (count === 0) this.#hopCountsByInterface.delete(linkOf(reach))
    else this.#hopCountsByInterface.set(linkOf(reach), count)
  }

  /**
   * Returns the index of the interface on which to look up the next hop, or 0 if any interface will do. Returns
   * `off-link` if no interface fits, and `unknown` if the interface is not known yet.
   */
  #lookupInterfaceOf(hop: CachedNextHop): number | 'off-link' | 'unknown' {
    if (!isIpv6LinkLocal(hop)) return 0
    if (!hop.ipv4NextHop) return this.#uplink === 0 ? 'off-link' : this.#uplink
    return linkOf(this.reachabilityOf({ address: hop.ipv4NextHop, ipv4NextHop: undefined }))
  }
}

const linkOf = (reach: NextHopReachability): number | 'off-link' | 'unknown' =>
  typeof reach === 'object' ? reach.ifindex : reach

const isIpv6LinkLocal = ({ address }: AnnouncedNextHop): boolean =>
  address.family === 6 && isLinkLocal(address)

const nextHopKey = ({ address, ipv4NextHop }: AnnouncedNextHop): string =>
  ipv4NextHop ? `${address.text} beside ${ipv4NextHop.text}` : address.text

const queryKey = ({ nextHop, ifindex }: NextHopQuery): string => `${nextHop.text}%${ifindex}`
