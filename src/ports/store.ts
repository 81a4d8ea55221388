/** Stores what must survive a restart: the cluster's records and the leases. */

import type { LeaseChange } from '../core/addresses/lease.ts'
import type { OwnNodeState, StoredContainerLists, StoredState } from '../core/vocabulary/effect.ts'
import type { SignedEntryWithTtl } from '../core/vocabulary/sync-message.ts'
import type { AsyncResult } from './async-result.ts'

export interface Store {
  /**
   * Returns the stored state, or an empty one. Throws a StoreError if a file is damaged, too new, or from another
   * identity, so that nothing is lost silently.
   */
  load(): Promise<Omit<StoredState, 'leases'>>
  /** Stores this node's own state, and resolves once it is durable. A crash leaves either the old or the new state. */
  persistOwnState(own: OwnNodeState): AsyncResult<void>
  /**
   * Caches the signed records and tombstones of other nodes. A crash may lose the latest write, but never leaves a
   * partial write.
   */
  persistKnownEntries(known: readonly SignedEntryWithTtl[]): AsyncResult<void>
  /**
   * Replaces the stored copy of the lists that one node publishes, such as its container list. Removes the copy if the
   * node has no lists.
   */
  persistLists(lists: StoredContainerLists): AsyncResult<void>
}

export interface LeaseStore {
  /**
   * Writes the changes in one transaction, without blocking the process. Resolves once they are durable. After a
   * rejection, none of them is stored. If the disk hangs, the result stays pending until the outcome is known. Calls
   * must not overlap.
   */
  commit(changes: readonly LeaseChange[]): AsyncResult<void>
  /** Like `commit`, but first moves the unreadable lease store aside and starts with an empty one. */
  replace(changes: readonly LeaseChange[]): AsyncResult<void>
}
