/** Stores what must survive a restart: the cluster's records and the leases. */

import type { LeaseChange } from '../core/addresses/lease.ts'
import type { OwnState, StoredLists, StoredState } from '../core/effect.ts'
import type { Carried } from '../core/sync-message.ts'
import type { Answer } from './answer.ts'

export interface Store {
  /**
   * Returns the stored state, or an empty one. Throws a StoreError if a file is damaged, too new, or from another
   * identity, so that nothing is lost silently.
   */
  load(): Promise<Omit<StoredState, 'leases'>>
  /** Resolves when the state would survive a power cut. A crash leaves either the old or the new state. */
  persistOwn(own: OwnState): Answer<void>
  /** Writes a cache. A crash may lose the latest state, but never leaves half of it. */
  persistKnown(known: readonly Carried[]): Answer<void>
  /** Replaces the lists of one node, or removes them if there are none. One call at a time. */
  persistLists(lists: StoredLists): Answer<void>
}

export interface LeaseStore {
  /**
   * Resolves when all changes, in order, would survive a power cut. Rejects if none would. Stays pending while a
   * hanging disk leaves that open. One call at a time. Nothing else in the process waits for it.
   */
  commit(changes: readonly LeaseChange[]): Answer<void>
  /** Like `commit`, but moves unreadable stored leases aside first and starts anew. */
  replace(changes: readonly LeaseChange[]): Answer<void>
}
