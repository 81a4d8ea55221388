/** Makes a command fail if its output is not written whole. */

import { fstatSync, writeFileSync } from 'node:fs'
import { errorCodeOf } from '../ports/errors.ts'

/** Stopping halfway would leave the host in a worse state than a missing line does. */
const commandsThatGoOn = ['up', 'set', 'down', 'key']

export function guardStandardOutput([command = '']: readonly string[]): void {
  const { stdout, stderr } = process
  let hasFailed = false
  const handleError = (error: unknown): void => {
    // `starling routes | head` is no failure.
    if (errorCodeOf(error) !== 'EPIPE' && !hasFailed) {
      hasFailed = true
      console.error(`starling: cannot write the output (${errorCodeOf(error)}): check its disk`)
      process.on('exit', () => {
        process.exitCode ||= 1
      })
    }
    if (!commandsThatGoOn.includes(command)) process.exit(Number(hasFailed))
  }
  stdout.on('error', handleError)
  // Standard error may lead to the same full disk or closed pipe.
  stderr.on('error', () => undefined)
  if (!fstatSync(stdout.fd).isFile()) return
  // Node writes to a file with a single call, and ignores how much of it a full disk has taken.
  stdout._write = (chunk, _encoding, done) => {
    try {
      if (!hasFailed) writeFileSync(stdout.fd, chunk)
    } catch (thrown) {
      handleError(thrown)
    }
    done()
  }
}
