/** Reports every nftables transaction, no matter which program commits it. */

export interface NftChange {
  /** The table's family and name, such as `inet starling`. */
  readonly table: string
  readonly objectKind: 'elements' | 'base chain' | 'other'
  /** The name of the set that was declared, deleted or modified. Empty if the change does not concern a set. */
  readonly set: string
}

/** Every transaction after the listener starts is reported exactly once, through either `onCommit` or `onMissed`. */
export interface NftChangeHandlers {
  onCommit(changes: readonly NftChange[]): void
  /** Reports how many transactions' notifications were lost. The count is Infinity if it is unknown. */
  onMissed(transactions: number): void
}

export interface NftListener {
  /**
   * Waits until all nftables transactions completed so far have been passed to the handlers, then resolves with true.
   * Resolves with false if the kernel does not answer.
   */
  catchUp(): Promise<boolean>
  stop(): Promise<void>
}

export type NftListenerFactory = (handlers: NftChangeHandlers) => NftListener
