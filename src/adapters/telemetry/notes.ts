/**
 * Passes each note (an event reported to the operator) to the log, the metrics and subscribers. Also keeps a history of
 * recent notes.
 */

import type { LogNote } from '../../core/note.ts'
import type { AgentControl } from '../../ports/agent-control.ts'
import type { Telemetry, TimestampedLogNote } from '../../ports/telemetry.ts'

export type LogNoteBroadcaster = Telemetry & Pick<AgentControl, 'watch'>

/**
 * Forwards each log event to all sinks and listeners. If a listener throws, the error goes to `lost`, and the
 * other listeners still get the event.
 */
export function createLogNoteBroadcaster(
  sinks: readonly Telemetry[],
  lost: (thrown: unknown) => void,
): LogNoteBroadcaster {
  const listeners = new Set<(note: LogNote) => void>()
  return {
    note: (note) => {
      for (const sink of sinks) sink.note(note)
      for (const listener of listeners) {
        try {
          listener(note)
        } catch (thrown) {
          lost(thrown)
        }
      }
    },
    watch: (listener) => {
      // Wrap the listener, so that two subscriptions of the same function can be cancelled separately.
      const own = (note: LogNote): void => listener(note)
      listeners.add(own)
      return () => {
        listeners.delete(own)
      }
    },
  }
}

export interface RecentLogNotes extends Telemetry {
  last(count: number): readonly TimestampedLogNote[]
}

export function createBufferOfRecentLogNotes(
  wallMs: () => number,
  most = notesMax,
): RecentLogNotes {
  // A ring buffer. Once it is full, `next` is the index of the oldest note.
  const ring: TimestampedLogNote[] = []
  let next = 0
  return {
    note: (note: LogNote) => {
      ring[next] = { note, timeMs: wallMs() }
      next = (next + 1) % most
    },
    last: (count) => {
      const all = [...ring.slice(next), ...ring.slice(0, next)]
      return count <= 0 ? [] : all.slice(-count)
    },
  }
}

const notesMax = 1_000
