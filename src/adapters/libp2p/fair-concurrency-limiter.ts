/**
 * Divides a fixed number of connection slots among source addresses. When all slots are taken, the address with the
 * most slots loses one, so no address can monopolize them.
 */

export interface ConcurrencyLimits {
  readonly totalMax: number
  readonly perAddressMax: number
  /**
   * Which slot to take away from an IP address that must give one up: its oldest slot (`first`) or its newest
   * (`last`).
   */
  readonly slotToEvict: 'first' | 'last'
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
  readonly #holdersByAddress = new Map<string, Set<T>>()
  readonly #addressByHolder = new Map<T, string>()

  constructor(limits: ConcurrencyLimits) {
    this.#limits = limits
  }

  get size(): number {
    return this.#addressByHolder.size
  }

  holders(): Iterable<T> {
    return this.#addressByHolder.keys()
  }

  acquire(address: string, holder: T): SlotRequestResult<T> {
    const { totalMax, perAddressMax, slotToEvict } = this.#limits
    const own = this.#holdersByAddress.get(address)?.size ?? 0
    if (own >= perAddressMax || (this.size >= totalMax && own >= this.#busiestAddress().size)) {
      if (slotToEvict === 'last' || own === 0) return refused
      return this.#replace(address, { from: address, holder })
    }
    if (this.size >= totalMax)
      return this.#replace(address, { from: this.#busiestAddress().address, holder })
    this.#add(address, holder)
    return { admitted: true, displaced: undefined }
  }

  release(holder: T): void {
    const address = this.#addressByHolder.get(holder)
    if (address === undefined) return
    this.#addressByHolder.delete(holder)
    const own = this.#holdersByAddress.get(address)
    own?.delete(holder)
    if (own?.size === 0) this.#holdersByAddress.delete(address)
  }

  #add(address: string, holder: T): void {
    const own = this.#holdersByAddress.get(address) ?? new Set()
    own.add(holder)
    this.#holdersByAddress.set(address, own)
    this.#addressByHolder.set(holder, address)
  }

  #replace(address: string, { from, holder }: { from: string; holder: T }): SlotRequestResult<T> {
    const candidates = [...(this.#holdersByAddress.get(from) ?? [])]
    const displaced = this.#limits.slotToEvict === 'first' ? candidates[0] : candidates.at(-1)
    if (displaced) this.release(displaced)
    this.#add(address, holder)
    return { admitted: true, displaced }
  }

  #busiestAddress(): { readonly address: string; readonly size: number } {
    let largest = { address: '', size: 0 }
    for (const [address, { size }] of this.#holdersByAddress) {
      if (size > largest.size) largest = { address, size }
    }
    return largest
  }
}
