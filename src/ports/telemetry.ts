/** Receives the agent's structured log events ("notes"), and passes them on to logs, metrics and subscribers. */

import type { LogNote } from '../core/vocabulary/note.ts'

/** A log event with its wall-clock time, in milliseconds since the Unix epoch. */
export interface TimestampedLogNote {
  readonly note: LogNote
  readonly timeMs: number
}

export interface Telemetry {
  /** Records a log event. Never throws and never blocks. */
  note(note: LogNote): void
}
