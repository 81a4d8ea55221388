/** Writes the log without blocking. If the reader stalls, lines are dropped and the agent keeps running. */

import { constants, fstatSync, openSync, writeSync } from 'node:fs'
import { Socket } from 'node:net'

export interface LogOutput {
  /** Returns false if the line is lost. */
  write(line: string): boolean
  readonly lost: number
}

export function logOutputTo(fd: number): LogOutput {
  const open = withoutWaiting(fd)
  let lost = 0
  /** The bytes of a log line that remain after a partial write. */
  let rest = Buffer.alloc(0)
  const push = (): void => {
    while (rest.length > 0) {
      const count = put(open, rest)
      if (count === 0) return
      rest = rest.subarray(count)
    }
  }
  return {
    write: (line) => {
      push()
      if (rest.length > 0) {
        lost += 1
        return false
      }
      const bytes = Buffer.from(line)
      rest = bytes
      push()
      if (rest.length < bytes.length) return true
      rest = Buffer.alloc(0)
      lost += 1
      return false
    },
    get lost() {
      return lost
    },
  }
}

/** Returns the number of bytes written, which is 0 if the pipe or disk is full or the reader is gone. */
function put(fd: number, bytes: Buffer): number {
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
function withoutWaiting(fd: number): number {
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
