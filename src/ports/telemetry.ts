/** Receives the agent's notes for logs, metrics and subscribers. */

import type { Note } from '../core/note.ts'

/** A note with its wall-clock time, in milliseconds since the Unix epoch. */
export interface TimestampedNote {
  readonly note: Note
  readonly timeMs: number
}

export interface Telemetry {
  /** Never throws and never waits. */
  note(note: Note): void
}
