/** Reports the transactions of nftables, whichever program commits them. */

export interface NftChange {
  /** Its family and name, such as `inet starling`. */
  readonly table: string
  readonly of: 'elements' | 'base chain' | 'other'
  /** The set that was declared, deleted, or whose elements changed. Empty for other objects. */
  readonly set: string
}

/** Each transaction since the start leads to exactly one report, or counts in one. */
export interface NftHandlers {
  committed(changes: readonly NftChange[]): void
  /** The notifications of this many transactions are lost. Infinite if even their number is unknown. */
  missed(transactions: number): void
}

export interface NftListener {
  /** Resolves when every finished transaction has been reported, or with false if the kernel does not answer. */
  catchUp(): Promise<boolean>
  stop(): Promise<void>
}

export type ListenToNftables = (handlers: NftHandlers) => NftListener
