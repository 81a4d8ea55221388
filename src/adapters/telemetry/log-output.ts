/** Writes the log without blocking. If the reader stalls, lines are dropped and the agent keeps running. */

import { constants, fstatSync, openSync, writeSync } from 'node:fs'
import { Socket } from 'node:net'

export interface LogOutput {
  /** Returns false if the line is lost. */
  write(line: string): boolean
  readonly droppedLineCount: number
}

export function logOutputTo(fd: number): LogOutput {
  const nonBlockingFd = toNonBlockingFd(fd)
  let lost = 0
  /** The bytes of a log line that remain after a partial write. */
  let unwrittenBytes = Buffer.alloc(0)
  const flushUnwritten = (): void => {
    while (unwrittenBytes.length > 0) {
      const count = tryWrite(nonBlockingFd, unwrittenBytes)
      if (count === 0) return
      unwrittenBytes = unwrittenBytes.subarray(count)
    }
  }
  return {
    write: (line) => {
      flushUnwritten()
      if (unwrittenBytes.length > 0) {
        lost += 1
        return false
      }
      const bytes = Buffer.from(line)
      unwrittenBytes = bytes
      flushUnwritten()
      if (unwrittenBytes.length < bytes.length) return true
      unwrittenBytes = Buffer.alloc(0)
      lost += 1
      return false
    },
    get droppedLineCount() {
      return lost
    },
  }
}

/** Returns the number of bytes written, which is 0 if the pipe or disk is full or the reader is gone. */
function tryWrite(fd: number, bytes: Buffer): number {
  try {
    return writeSync(fd, bytes)
  } catch {
    return 0
  }
}

/**
 * Returns a non-blocking descriptor that writes to the same destination as `fd`. Pipes and terminals are reopened,
 * because setting O_NONBLOCK on `fd` would affect other processes that share it. A socket cannot be reopened, so it is
 * changed in place. A regular file never blocks.
 */
function toNonBlockingFd(fd: number): number {
  const kind = fstatSync(fd)
  if (kind.isSocket()) {
    // Creating this object makes the socket non-blocking. It is not used otherwise.
    new Socket({ fd, readable: false, writable: true }).on('error', () => {}).unref()
    return fd
  }
  if (!kind.isFIFO() && !kind.isCharacterDevice()) return fd
  const { O_WRONLY, O_NONBLOCK, O_NOCTTY } = constants
  try {
    return openSync(`/proc/self/fd/${fd}`, O_WRONLY | O_NONBLOCK | O_NOCTTY)
  } catch {
    return fd
  }
}
