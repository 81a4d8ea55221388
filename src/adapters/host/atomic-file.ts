/** Writes files atomically, or in place where a file cannot be replaced. */

import { chmod, chown, constants, link, open, rename, rm, writeFile } from 'node:fs/promises'
import { dirname } from 'node:path'
import { errorCodeOf } from '../../ports/errors.ts'

type AtomicWriter = (
  path: string,
  contents: string | Buffer,
  mode: number,
  tempPath?: string,
  owner?: { readonly uid: number; readonly gid: number },
) => Promise<void>

/**
 * Creates a function that writes a temporary file and moves it into place with `publish` (rename or link). The
 * temporary name is random rather than pid-based, because pids are not unique across containers.
 */
const createAtomicWriter =
  (publish: typeof rename): AtomicWriter =>
  async (path, contents, mode, tempPath = `${path}.${crypto.randomUUID()}`, owner = undefined) => {
    try {
      await rm(tempPath, { force: true })
      await writeFile(tempPath, contents, { mode, flag: 'wx', flush: true })
      // Set the mode explicitly, because the umask may have reduced it.
      await chmod(tempPath, mode)
      if (owner) await chown(tempPath, owner.uid, owner.gid)
      await publish(tempPath, path)
      // Sync the directory, so that a power cut cannot bring back the old file after other hosts have come to rely on
      // the new one.
      await using directory = await open(dirname(path))
      await directory.sync().catch((thrown) => {
        // Ignore EINVAL, which means that this filesystem cannot sync a directory.
        if (errorCodeOf(thrown) !== 'EINVAL') throw thrown
      })
    } finally {
      await rm(tempPath, { force: true })
    }
  }

/**
 * A temporary name that no operator would choose. It is fixed, so that repeated crashes cannot leave many copies of a
 * secret key behind.
 */
export const draftPathOf = (path: string): string => `${path}.starling-draft`

/** Creates or replaces a file atomically. A program that has the old file open is not affected. */
export const replaceFileAtomically: AtomicWriter = createAtomicWriter(rename)

/** Creates a file atomically. Rejects with EEXIST if it already exists. */
export const createNewFileAtomically: AtomicWriter = createAtomicWriter(link)

/**
 * Creates or overwrites a small file in place, as a bind mount requires. The file is never empty in between, because
 * it is truncated last.
 */
export async function overwriteFile(path: string, contents: string | Buffer): Promise<void> {
  const bytes = Buffer.from(contents)
  await using file = await open(path, constants.O_WRONLY | constants.O_CREAT, 0o600)
  const { size } = await file.stat()
  // Claim the space first, so that a full disk leaves the old contents whole.
  if (bytes.length > size && size > 0) {
    const padding = Buffer.alloc(bytes.length - size, '\n')
    const { bytesWritten } = await file.write(padding, 0, padding.length, size)
    if (bytesWritten < padding.length) {
      await file.truncate(size)
      throw Object.assign(new Error(`no space left for ${path}`), { code: 'ENOSPC' })
    }
  }
  await file.writeFile(bytes)
  await file.truncate(bytes.length)
  await file.sync()
}
