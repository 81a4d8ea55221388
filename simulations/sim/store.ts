/** A simulated disk, which loses everything that was not synced before a crash. */

import type { LeaseChange } from '../../src/core/addresses/lease.ts'
import type { Millis } from '../../src/core/step/rng.ts'
import type {
  OwnNodeState,
  StoredContainerLists,
  StoredState,
  UnsavedState,
} from '../../src/core/vocabulary/effect.ts'
import type { SignedEntryWithTtl } from '../../src/core/vocabulary/sync-message.ts'
import type { AsyncResult } from '../../src/ports/async-result.ts'
import { LeaseTable } from './lease-table.ts'
import { VirtualTimePromise } from './virtual-promise.ts'

const emptyOwnState: OwnNodeState = {
  entry: undefined,
  incarnation: 0,
  announced: [],
  gateways: [],
}

export interface FakeStoreOptions {
  /** Schedules `synced` for when a write completes. `extraMs` is the additional delay of a slow disk. */
  readonly scheduleSync: (synced: () => void, extraMs: Millis) => void
}

export class FakeStore {
  readonly #scheduleSync: (synced: () => void) => void
  /** Additional delay of each write. */
  delayMs: Millis = 0
  #own: OwnNodeState = emptyOwnState
  #known: readonly SignedEntryWithTtl[] = []
  /**
   * The records from the latest call to `persistKnown`. Writes are coalesced: each one stores whatever is here when it
   * completes.
   */
  #newestKnown: readonly SignedEntryWithTtl[] = []
  #lists: readonly StoredContainerLists[] = []
  readonly #leases = new LeaseTable()
  #crashCount = 0
  #state: 'well' | 'full' | 'hung' = 'well'
  /** Writes that are blocked while the disk hangs. */
  #blockedWrites: (() => void)[] = []

  constructor(options: FakeStoreOptions) {
    this.#scheduleSync = (synced) => options.scheduleSync(synced, this.delayMs)
  }

  /** Sets the disk's condition. `full` fails every write, and `hung` blocks writes until the condition changes. */
  set state(state: 'well' | 'full' | 'hung') {
    this.#state = state
    if (state !== 'hung')
      for (const write of this.#blockedWrites.splice(0)) this.#scheduleSync(write)
  }

  /** Loads a saved state, such as a backup or another host's state, onto this simulated disk. */
  restoreFrom({ own, known, lists = [], leases }: StoredState): void {
    this.#own = own
    this.#known = known
    this.#lists = lists
    if (typeof leases === 'string') return
    this.#leases.apply(leases.leases.map((lease) => ({ type: 'grant', lease })))
  }

  load(): StoredState {
    const lists = this.#lists.length > 0 && { lists: this.#lists }
    return { own: this.#own, known: this.#known, ...lists, leases: this.#leases.snapshot() }
  }

  persistOwn(own: OwnNodeState): AsyncResult<void> {
    return this.#write(() => {
      this.#own = own
    })
  }

  persistLeases(changes: readonly LeaseChange[]): AsyncResult<void> {
    return this.#write(() => this.#leases.apply(changes))
  }

  persistKnown(known: readonly SignedEntryWithTtl[]): AsyncResult<void> {
    this.#newestKnown = known
    return this.#write(() => {
      this.#known = this.#newestKnown
    })
  }

  persistLists(lists: StoredContainerLists): AsyncResult<void> {
    return this.#write(() => {
      this.#lists = replaceContainerListsOfNode(this.#lists, lists)
    })
  }

  /** Stores the state of a stopping agent at once, unless the disk is faulty. */
  save({ own, known, lists }: UnsavedState): void {
    if (this.#state !== 'well') return
    this.#own = own ?? this.#own
    this.#known = known
    this.#lists = lists.reduce(replaceContainerListsOfNode, this.#lists)
  }

  crash(): void {
    this.#crashCount += 1
    this.#blockedWrites = []
  }

  #write(change: () => void): AsyncResult<void> {
    const boot = this.#crashCount
    const schedule = (synced: () => void) => {
      const unlessCrashed = () => {
        if (boot === this.#crashCount) synced()
      }
      if (this.#state === 'hung') this.#blockedWrites.push(unlessCrashed)
      else this.#scheduleSync(unlessCrashed)
    }
    return new VirtualTimePromise(schedule, () => {
      if (this.#state === 'full') throw new Error('ENOSPC')
      change()
    })
  }
}

export function replaceContainerListsOfNode(
  all: readonly StoredContainerLists[],
  { node, lists }: StoredContainerLists,
): StoredContainerLists[] {
  const others = all.filter((each) => each.node !== node)
  return lists.length > 0 ? [...others, { node, lists }] : others
}
