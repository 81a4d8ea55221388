/** Writes files atomically, or in place where a file cannot be replaced. */

import { constants, link, open, rename, rm } from 'node:fs/promises'
import { dirname } from 'node:path'
import { errorCodeOf } from '../../ports/errors.ts'

type AtomicWriter = (
  path: string,
  contents: string | Uint8Array,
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
      await writeNewFile(tempPath, contents, mode, owner)
      await publish(tempPath, path)
    } catch (thrown) {
      // The first error names the cause.
      await rm(tempPath, { force: true }).catch(() => undefined)
      throw thrown
    }
    await syncDirectory(dirname(path))
  }

async function writeNewFile(
  path: string,
  contents: string | Uint8Array,
  mode: number,
  owner: Parameters<AtomicWriter>[4],
): Promise<void> {
  await using file = await open(path, 'wx', mode).catch(async (thrown) => {
    // A crash may have left a file with a fixed temporary name.
    if (errorCodeOf(thrown) !== 'EEXIST') throw thrown
    await rm(path)
    return open(path, 'wx', mode)
  })
  await file.writeFile(contents)
  // The umask may have reduced the mode.
  await file.chmod(mode)
  if (owner) await file.chown(owner.uid, owner.gid)
  await file.sync()
}

/** Keeps a power cut from bringing back an old file after other hosts have come to rely on the new one. */
export async function syncDirectory(path: string): Promise<void> {
  await using directory = await open(path)
  await directory.sync().catch((thrown) => {
    // EINVAL means that this file system cannot sync a directory.
    if (errorCodeOf(thrown) !== 'EINVAL') throw thrown
  })
}

/**
 * A temporary name that no operator would choose. It is fixed, so that repeated crashes cannot leave many copies of a
 * secret key behind.
 */
export const draftPathOf = (path: string): string => `${path}.starling-draft`

/** Creates or replaces a file atomically. A program that has the old file open is not affected. */
export const replaceFileAtomically: AtomicWriter = createAtomicWriter(rename)

/** Creates a file atomically. Rejects with EEXIST if it already exists. */
export const createNewFileAtomically: AtomicWriter = createAtomicWriter(async (tempPath, path) => {
  await link(tempPath, path)
  await rm(tempPath, { force: true })
})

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
