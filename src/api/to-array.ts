/**
 * Copies a long iterable into an array. It yields to the event loop between batches, so that the agent can still serve
 * containers and peers.
 */

import { setImmediate as nextTurn } from 'node:timers/promises'

const itemsPerBatch = 128

export async function toArrayWithoutBlocking<T>(items: Iterable<T>): Promise<T[]> {
  const all: T[] = []
  for (const item of items) if (all.push(item) % itemsPerBatch === 0) await nextTurn()
  return all
}
