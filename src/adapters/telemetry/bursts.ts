/**
 * Rate-limits the logging of notes (events reported to the operator). The first notes of a burst are logged, and the
 * rest are only counted.
 */

import type { SeverityLevel } from '../../core/codes/code.ts'
import type { LogNote } from '../../core/note.ts'
import type { Clock } from '../../ports/clock.ts'

export interface SummaryOfSuppressedLogLines {
  readonly code: LogNote['code']
  /** The highest severity among the suppressed log lines. */
  readonly level: SeverityLevel
  readonly suppressed: number
  readonly windowMs: number
}

export interface LogBurstLimiter {
  admit(note: LogNote, level: SeverityLevel): boolean
  close(): void
}

/**
 * Creates a rate limiter for log lines. Each event code has an overall limit per time window, and a limit for each
 * subject. When a window ends, `summarise` reports how many lines were suppressed. Suppressed lines take no memory.
 */
export function createLogBurstLimiter(
  clock: Clock,
  summarise: (summary: SummaryOfSuppressedLogLines) => void,
): LogBurstLimiter {
  const windows = new Map<LogNote['code'], Window>()
  const end = (code: LogNote['code'], window: Window): void => {
    window.cancel()
    windows.delete(code)
    if (window.suppressed > 0) {
      summarise({ code, level: window.level, suppressed: window.suppressed, windowMs })
    }
  }
  return {
    admit: (note, level) => {
      const { code } = note
      const now = clock.now()
      let window = windows.get(code)
      if (window && now >= window.endsAt) {
        end(code, window)
        window = undefined
      }
      if (!window) {
        window = new Window(now + windowMs, level)
        windows.set(code, window)
      }
      if (window.admit(subjectOf(note))) return true
      if (window.suppressed === 0) {
        const opened = window
        // Start the timer at the first suppressed line. A time window in which nothing was suppressed needs no summary.
        window.cancel = clock.schedule(window.endsAt, () => end(code, opened))
        window.level = level
      }
      window.suppressed += 1
      if (severity[level] > severity[window.level]) window.level = level
      return false
    },
    close: () => {
      for (const [code, window] of windows) end(code, window)
    },
  }
}

const windowMs = 10_000
const linesPerSubject = 5
const linesPerCode = 50

const severity: Readonly<Record<SeverityLevel, number>> = { debug: 0, info: 1, warn: 2, error: 3 }

class Window {
  readonly endsAt: number
  level: SeverityLevel
  suppressed = 0
  cancel: () => void = () => {}
  readonly #bySubject = new Map<string, number>()
  #lines = 0

  constructor(endsAt: number, level: SeverityLevel) {
    this.endsAt = endsAt
    this.level = level
  }

  admit(subject: string): boolean {
    const earlier = this.#bySubject.get(subject) ?? 0
    if (this.#lines >= linesPerCode || earlier >= linesPerSubject) return false
    this.#bySubject.set(subject, earlier + 1)
    this.#lines += 1
    return true
  }
}

/**
 * Returns what a logged event is about, such as a prefix or a node. Events without a subject return an empty string,
 * and so share one rate limit.
 */
function subjectOf(note: LogNote): string {
  for (const fact of ['prefix', 'subject', 'node', 'peer', 'from', 'name', 'pool'] as const) {
    const value: unknown = fact in note ? note[fact as keyof LogNote] : undefined
    if (typeof value === 'string') return value
  }
  return ''
}
