/** Stores the agent's unsaved state when it stops, so that the next run knows all that this one knew. */

import { setTimeout as sleep } from 'node:timers/promises'
import { readIdentity } from '../adapters/store/identity.ts'
import type { UnsavedState } from '../core/vocabulary/effect.ts'
import { errorMessageOf } from '../ports/errors.ts'
import type { Store } from '../ports/store.ts'

/** systemd and Docker kill an agent that has not stopped after 10 s. */
const timeoutMs = 5_000
/** Each write holds a file descriptor, and a large cluster has a file for each node. */
const concurrentWritesMax = 16

interface Destination {
  readonly store: Store
  readonly stateDir: string
  readonly self: string
}

/** Returns the reason if not all was stored. The next run then starts from older caches, as after a crash. */
export const saveAtStop = (state: UnsavedState, to: Destination): Promise<string | undefined> =>
  Promise.race([
    save(state, to).then(() => undefined, errorMessageOf),
    sleep(timeoutMs, 'the disk does not answer', { ref: false }),
  ])

async function save(
  { own, known, lists }: UnsavedState,
  { store, stateDir, self }: Destination,
): Promise<void> {
  // The operator may have emptied or replaced the directory. Files of this node would keep the next one from starting.
  if ((await readIdentity(stateDir))?.id !== self) return
  const queue = lists.values()
  const writeLists = async (): Promise<void> => {
    for (const each of queue) await store.persistLists(each)
  }
  await Promise.all([
    own && store.persistOwnState(own),
    store.persistKnownEntries(known),
    ...Array.from({ length: concurrentWritesMax }, writeLists),
  ])
}
