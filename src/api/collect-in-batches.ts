/** Collects a long list in batches, yielding to the event loop so that containers and peers are still served. */

import { setImmediate as nextTurn } from 'node:timers/promises'

const itemsPerTurn = 128

export async function collectInBatches<T>(items: Iterable<T>): Promise<T[]> {
  const all: T[] = []
  for (const item of items) if (all.push(item) % itemsPerTurn === 0) await nextTurn()
  return all
}
