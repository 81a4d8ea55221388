/** Reports the transactions of nftables, whichever program commits them. */

export interface NftChange {
  /** The table's family and name, such as `inet starling`. */
  readonly table: string
  readonly of: 'elements' | 'base chain' | 'other'
  /** The set that was declared, deleted, or whose elements changed. Empty for other objects. */
  readonly set: string
}

/** Every transaction after the listener starts is reported exactly once, through either `committed` or `missed`. */
export interface NftHandlers {
  committed(changes: readonly NftChange[]): void
  /** Reports how many transactions' notifications were lost. The count is Infinity if it is unknown. */
  missed(transactions: number): void
}

export interface NftListener {
  /** Resolves when every finished transaction has been reported, or with false if the kernel does not answer. */
  catchUp(): Promise<boolean>
  stop(): Promise<void>
}

export type NftListenerFactory = (handlers: NftHandlers) => NftListener
