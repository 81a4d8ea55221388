/** Streams notes to callers, each with its own bounded queue. */

import type { EventEmitter } from 'node:events'
import type { DescribeNote } from '../messages/catalogue.ts'
import type { AgentControl } from '../ports/agent-control.ts'
import type { TimestampedNote } from '../ports/telemetry.ts'
import type { EventMessage } from '../wire/proto/starling.ts'
import { eventMessage } from './views.ts'

export interface EventStream extends EventEmitter {
  write(message: EventMessage): boolean
  end(): void
}

/** Writes the `earlier` notes and then all new ones, until the returned function is called. */
export function streamNotes(
  { operator, describe }: { readonly operator: AgentControl; readonly describe: DescribeNote },
  stream: EventStream,
  earlier: readonly TimestampedNote[] = [],
): () => void {
  // When the queue is full, the oldest note is dropped. The next message reports how many notes were dropped.
  const queue = [...earlier]
  const lengthMax = queue.length + queueLengthMax
  let dropped = 0
  let writable = true
  const flush = (): void => {
    while (writable) {
      const next = queue.shift()
      if (!next) return
      writable = stream.write(eventMessage(next, describe, dropped))
      dropped = 0
    }
  }
  stream.on('drain', () => {
    writable = true
    flush()
  })
  flush()
  return operator.watch((note) => {
    if (queue.length >= lengthMax) {
      queue.shift()
      dropped += 1
    }
    queue.push({ note, timeMs: Date.now() })
    flush()
  })
}

const queueLengthMax = 256
