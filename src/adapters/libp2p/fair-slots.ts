/**
 * Divides a fixed number of connection slots among source addresses. When all slots are taken, the address with the
 * most slots loses one, so no address can monopolize them.
 */

export interface ConcurrencyLimits {
  readonly most: number
  readonly mostEach: number
  /**
   * Which slot to take away from an IP address that must give one up: its oldest slot (`first`) or its newest
   * (`last`).
   */
  readonly loser: 'first' | 'last'
}

/** The result of requesting a slot. `displaced` is the holder that was evicted to make room. */
export interface SlotRequestResult<T> {
  readonly admitted: boolean
  readonly displaced: T | undefined
}

const refused = { admitted: false, displaced: undefined } as const

export class FairConcurrencyLimiter<T extends object> {
  readonly #limits: ConcurrencyLimits
  /** The slot holders of each address, in order of arrival. */
  readonly #holders = new Map<string, Set<T>>()
  readonly #addresses = new Map<T, string>()

  constructor(limits: ConcurrencyLimits) {
    this.#limits = limits
  }

  get size(): number {
    return this.#addresses.size
  }

  holders(): Iterable<T> {
    return this.#addresses.keys()
  }

  take(address: string, holder: T): SlotRequestResult<T> {
    const { most, mostEach, loser } = this.#limits
    const own = this.#holders.get(address)?.size ?? 0
    if (own >= mostEach || (this.size >= most && own >= this.#largest().size)) {
      if (loser === 'last' || own === 0) return refused
      return this.#replace(address, { from: address, holder })
    }
    if (this.size >= most) return this.#replace(address, { from: this.#largest().address, holder })
    this.#add(address, holder)
    return { admitted: true, displaced: undefined }
  }

  free(holder: T): void {
    const address = this.#addresses.get(holder)
    if (address === undefined) return
    this.#addresses.delete(holder)
    const own = this.#holders.get(address)
    own?.delete(holder)
    if (own?.size === 0) this.#holders.delete(address)
  }

  #add(address: string, holder: T): void {
    const own = this.#holders.get(address) ?? new Set()
    own.add(holder)
    this.#holders.set(address, own)
    this.#addresses.set(holder, address)
  }

  #replace(address: string, { from, holder }: { from: string; holder: T }): SlotRequestResult<T> {
    const candidates = [...(this.#holders.get(from) ?? [])]
    const displaced = this.#limits.loser === 'first' ? candidates[0] : candidates.at(-1)
    if (displaced) this.free(displaced)
    this.#add(address, holder)
    return { admitted: true, displaced }
  }

  #largest(): { readonly address: string; readonly size: number } {
    let largest = { address: '', size: 0 }
    for (const [address, { size }] of this.#holders) {
      if (size > largest.size) largest = { address, size }
    }
    return largest
  }
}
