/**
 * Rate-limits the logging of notes (events reported to the operator). The first notes of a burst are logged, and the
 * rest are only counted.
 */

import type { SeverityLevel } from '../../core/codes/code.ts'
import type { LogNote } from '../../core/vocabulary/note.ts'
import type { Clock } from '../../ports/clock.ts'

export interface SummaryOfSuppressedLogLines {
  readonly code: LogNote['code']
  /** The highest severity among the suppressed log lines. */
  readonly level: SeverityLevel
  readonly suppressed: number
  readonly windowMs: number
}

export interface LogBurstLimiter {
  shouldLog(note: LogNote, level: SeverityLevel): boolean
  close(): void
}

/**
 * Creates a rate limiter for log lines. Each event code has an overall limit per time window, and a limit for each
 * subject. When a window ends, `onSummary` reports how many lines were suppressed. Suppressed lines take no memory.
 */
export function createLogBurstLimiter(
  clock: Clock,
  onSummary: (summary: SummaryOfSuppressedLogLines) => void,
): LogBurstLimiter {
  const windows = new Map<LogNote['code'], RateLimitWindow>()
  const closeWindow = (code: LogNote['code'], window: RateLimitWindow): void => {
    window.cancelTimer()
    windows.delete(code)
    if (window.suppressed > 0) {
      onSummary({ code, level: window.level, suppressed: window.suppressed, windowMs })
    }
  }
  return {
    shouldLog: (note, level) => {
      const { code } = note
      const now = clock.now()
      let window = windows.get(code)
      if (window && now >= window.endsAt) {
        closeWindow(code, window)
        window = undefined
      }
      if (!window) {
        window = new RateLimitWindow(now + windowMs, level)
        windows.set(code, window)
      }
      if (window.tryCountLine(subjectOf(note))) return true
      if (window.suppressed === 0) {
        const opened = window
        // Start the timer at the first suppressed line. A time window in which nothing was suppressed needs no summary.
        window.cancelTimer = clock.schedule(window.endsAt, () => closeWindow(code, opened))
        window.level = level
      }
      window.suppressed += 1
      if (severityRank[level] > severityRank[window.level]) window.level = level
      return false
    },
    close: () => {
      for (const [code, window] of windows) closeWindow(code, window)
    },
  }
}

const windowMs = 10_000
const maxLinesPerSubject = 5
const maxLinesPerCode = 50

const severityRank: Readonly<Record<SeverityLevel, number>> = {
  debug: 0,
  info: 1,
  warn: 2,
  error: 3,
}

class RateLimitWindow {
  readonly endsAt: number
  level: SeverityLevel
  suppressed = 0
  cancelTimer: () => void = () => {}
  readonly #lineCountBySubject = new Map<string, number>()
  #lineCount = 0

  constructor(endsAt: number, level: SeverityLevel) {
    this.endsAt = endsAt
    this.level = level
  }

  tryCountLine(subject: string): boolean {
    const earlier = this.#lineCountBySubject.get(subject) ?? 0
    if (this.#lineCount >= maxLinesPerCode || earlier >= maxLinesPerSubject) return false
    this.#lineCountBySubject.set(subject, earlier + 1)
    this.#lineCount += 1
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
