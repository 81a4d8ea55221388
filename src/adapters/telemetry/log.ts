/** Logs notes (events reported to the operator) and other messages to stderr, using pino. */

import { Writable } from 'node:stream'
import { isatty } from 'node:tty'
import { type DestinationStream, pino } from 'pino'
import pretty from 'pino-pretty'
import type { DiagnosticMessage, SeverityLevel } from '../../core/codes/code.ts'
import { toPrintable } from '../../core/text/printable.ts'
import type { LogNote } from '../../core/vocabulary/note.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Telemetry } from '../../ports/telemetry.ts'
import { createLogBurstLimiter } from './log-burst-limiter.ts'
import { type LogOutput, logOutputTo } from './log-output.ts'

type Fields = Readonly<Record<string, unknown>>

export interface Log extends Telemetry {
  debug(message: string, fields?: Fields): void
  info(message: string, fields?: Fields): void
  warn(message: string, fields?: Fields): void
  /** Logs at error level, which is used only when the process is stopping. */
  error(message: string, fields?: Fields): void
  /**
   * Logs how many lines the rate limit has suppressed since the last report. Nothing else needs flushing, because
   * every line is written immediately.
   */
  close(): void
  readonly droppedLineCount: number
}

export interface LogOptions {
  readonly level: 'trace' | 'debug' | 'info' | 'warn' | 'error'
  readonly format: 'auto' | 'json' | 'pretty'
  readonly clock: Clock
  describe(note: LogNote): DiagnosticMessage
  /** The file descriptor to write to. 2 is stderr. */
  readonly fd?: number
}

export function createLogger({ level, format, clock, describe, fd = 2 }: LogOptions): Log {
  const output = logOutputTo(fd)
  const isPretty = format === 'pretty' || (format === 'auto' && isatty(fd))
  const logger = pino(
    {
      level,
      // Omits the process id and host name, which are the same on every line.
      base: null,
      timestamp: pino.stdTimeFunctions.isoTime,
      formatters: { level: (label) => ({ level: label }) },
    },
    isPretty ? createPrettyStream(output, fd) : output,
  )
  let reportedLost = 0
  const write = (at: SeverityLevel, message: string, fields: Fields = {}): void => {
    const { droppedLineCount } = output
    logger[at](fields, message)
    if (droppedLineCount === reportedLost || output.droppedLineCount > droppedLineCount) return
    // This line was written, but earlier lines were dropped. Report how many.
    const text = `${droppedLineCount - reportedLost} lines were lost: nobody read the log`
    logger.warn({ lost: droppedLineCount - reportedLost }, text)
    if (output.droppedLineCount === droppedLineCount) reportedLost = droppedLineCount
  }
  const burstLimiter = createLogBurstLimiter(clock, ({ code, level: at, suppressed, windowMs }) =>
    write(at, `${suppressed} more of ${code} in ${windowMs / 1_000} s`, { code, suppressed }),
  )
  return {
    note: (note: LogNote) => {
      const { level: at, message, fix } = describe(note)
      if (!logger.isLevelEnabled(at) || !burstLimiter.shouldLog(note, at)) return
      if (isPretty) write(at, formatMessageWithFix(message, fix))
      else write(at, message, fix === '' ? { ...note } : { ...note, mend: fix })
    },
    debug: (message, fields) => write('debug', message, fields),
    info: (message, fields) => write('info', message, fields),
    warn: (message, fields) => write('warn', message, fields),
    error: (message, fields) => write('error', message, fields),
    close: () => burstLimiter.close(),
    get droppedLineCount() {
      return output.droppedLineCount
    },
  }
}

const createPrettyStream = (output: LogOutput, fd: number): DestinationStream =>
  pretty({
    destination: new Writable({
      write: (line: Buffer, _, done) => {
        output.write(line.toString())
        done()
      },
    }),
    colorize: isatty(fd) && !process.env.NO_COLOR,
    translateTime: 'SYS:HH:MM:ss.l',
    singleLine: true,
  })

/** Formats a message and its suggested fix as one human-readable line, without control characters. */
const formatMessageWithFix = (message: string, fix: string): string =>
  toPrintable(`${message}${fix === '' ? '' : ` -> ${fix}`}`)
