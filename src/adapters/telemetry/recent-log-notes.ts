/** Keeps a history of recent notes (events reported to the operator). */

import type { LogNote } from '../../core/vocabulary/note.ts'
import type { Telemetry, TimestampedLogNote } from '../../ports/telemetry.ts'

export interface RecentLogNotes extends Telemetry {
  last(count: number): readonly TimestampedLogNote[]
}

export function createBufferOfRecentLogNotes(
  wallMs: () => number,
  capacity = maxRecentNotes,
): RecentLogNotes {
  // A ring buffer. Once it is full, `nextIndex` is the index of the oldest note.
  const ring: TimestampedLogNote[] = []
  let nextIndex = 0
  return {
    note: (note: LogNote) => {
      ring[nextIndex] = { note, timeMs: wallMs() }
      nextIndex = (nextIndex + 1) % capacity
    },
    last: (count) => {
      const all = [...ring.slice(nextIndex), ...ring.slice(0, nextIndex)]
      return count <= 0 ? [] : all.slice(-count)
    },
  }
}

const maxRecentNotes = 1_000
