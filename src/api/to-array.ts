/**
 * Copies a long iterable into an array. It yields to the event loop between batches, so that the agent can still serve
 * containers and peers.
 */

import { setImmediate as nextTurn } from 'node:timers/promises'

const itemsPerBatch = 128

export async function toArrayWithoutBlocking<T>(items: Iterable<T>): Promise<T[]> {
  const all: T[] = []
  let workUntil = 0
  for (const item of items) {
    if (all.push(item) % itemsPerBatch !== 0 || performance.now() < workUntil) continue
    const pausedAt = performance.now()
    await nextTurn()
    // Work for as long as the others have, or a busy agent would answer only after dozens of its long turns.
    const resumedAt = performance.now()
    workUntil = resumedAt + (resumedAt - pausedAt)
  }
  return all
}
