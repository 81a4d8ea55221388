/** Measures the free space of the state directory and the speed of durable writes. */

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { statfs } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { text } from 'node:stream/consumers'
import { errorCodeOf } from '../../ports/errors.ts'
import { type HostFact, knownFact, unknownFact } from './fact.ts'

export interface StateDirectorySpace {
  /** The path that was measured: the state directory or, if that does not exist, its closest existing parent. */
  readonly path: string
  readonly freeBytes: number
  /** The number of files that can still be created. Undefined if the file system has no limit. */
  readonly freeFiles: number | undefined
}

export async function readStateDirectorySpace(
  directory: string,
): Promise<HostFact<StateDirectorySpace>> {
  for (let path = directory; ; path = dirname(path)) {
    try {
      const { bavail, bsize, files, ffree } = await statfs(path)
      const freeFiles = files === 0 ? undefined : ffree
      return knownFact({ path, freeBytes: bavail * bsize, freeFiles })
    } catch (thrown) {
      const code = errorCodeOf(thrown)
      if (code !== 'ENOENT' || path === dirname(path)) {
        return unknownFact(`${path} cannot be inspected (${code})`, 'run it as root')
      }
    }
  }
}

/** The duration of one fsync, or an error code. ETIMEDOUT if it took longer than `fsyncTimeoutMs`. */
export type FsyncResult = { readonly ms: number } | { readonly error: string }

export const fsyncTimeoutMs = 5_000

/**
 * Times the fsync of a temporary file. Uses a child process, because a process that is blocked on a hung disk cannot
 * exit.
 */
export async function measureFsync(directory: string): Promise<FsyncResult> {
  const path = join(directory, `.doctor-${process.pid}-${Date.now()}`)
  const child = spawn(process.execPath, ['-e', fsyncScript, path], {
    stdio: ['ignore', 'pipe', 'ignore'],
    signal: AbortSignal.timeout(fsyncTimeoutMs),
    killSignal: 'SIGKILL',
  })
  try {
    const [output] = await Promise.all([text(child.stdout), once(child, 'close')])
    const ms = Number(output)
    return output !== '' && Number.isFinite(ms) ? { ms } : { error: output.trim() || 'EIO' }
  } catch (thrown) {
    child.unref()
    child.stdout.destroy()
    return { error: errorCodeOf(thrown) === 'ABORT_ERR' ? 'ETIMEDOUT' : errorCodeOf(thrown) }
  }
}

const fsyncScript = `
const { openSync, writeFileSync, fsyncSync, closeSync, unlinkSync } = require('node:fs')
const path = process.argv[1]
let file
try {
  file = openSync(path, 'wx', 0o600)
  writeFileSync(file, Buffer.alloc(4096))
  const begun = performance.now()
  fsyncSync(file)
  process.stdout.write(String(performance.now() - begun))
} catch (error) {
  process.stdout.write(error.code)
} finally {
  if (file !== undefined) {
    closeSync(file)
    unlinkSync(path)
  }
}`
