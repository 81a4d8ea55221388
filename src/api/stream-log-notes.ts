/** Streams the agent's log events ("notes") to API clients. Each client has its own bounded queue. */

import type { EventEmitter } from 'node:events'
import type { LogNoteFormatter } from '../messages/catalogue.ts'
import type { AgentControl } from '../ports/agent-control.ts'
import type { TimestampedLogNote } from '../ports/telemetry.ts'
import type { EventInfo } from '../wire/proto/starling.ts'
import { toEventInfo } from './status-response.ts'

export interface EventStream extends EventEmitter {
  write(message: EventInfo): boolean
  end(): void
}

/**
 * Writes the past events in `pastNotes` to the stream, and then every new event, until the returned function is called.
 */
export function streamLogNotes(
  {
    agentControl,
    describe,
  }: { readonly agentControl: AgentControl; readonly describe: LogNoteFormatter },
  stream: EventStream,
  pastNotes: readonly TimestampedLogNote[] = [],
): () => void {
  // Events waiting to be sent. When the queue is full, the oldest is dropped, and the next message reports how many
  // were lost.
  const queue = [...pastNotes]
  const queueCapacity = queue.length + maxQueuedEvents
  let dropped = 0
  let writable = true
  const flush = (): void => {
    while (writable) {
      const next = queue.shift()
      if (!next) return
      writable = stream.write(toEventInfo(next, describe, dropped))
      dropped = 0
    }
  }
  stream.on('drain', () => {
    writable = true
    flush()
  })
  flush()
  return agentControl.watch((note) => {
    if (queue.length >= queueCapacity) {
      queue.shift()
      dropped += 1
    }
    queue.push({ note, timeMs: Date.now() })
    flush()
  })
}

const maxQueuedEvents = 256
