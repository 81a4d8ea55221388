/** Writes files atomically. */

import { chmod, chown, link, open, rename, rm, writeFile } from 'node:fs/promises'
import { dirname } from 'node:path'
import { errorCodeOf } from '../../ports/errors.ts'

type Write = (
  path: string,
  contents: string | Buffer,
  mode: number,
  draft?: string,
  owner?: { readonly uid: number; readonly gid: number },
) => Promise<void>

/**
 * Creates a function that writes a temporary file and moves it into place with `publish` (rename or link). The
 * temporary name is random rather than pid-based, because pids are not unique across containers.
 */
const writer =
  (publish: typeof rename): Write =>
  async (path, contents, mode, draft = `${path}.${crypto.randomUUID()}`, owner = undefined) => {
    try {
      await rm(draft, { force: true })
      await writeFile(draft, contents, { mode, flag: 'wx', flush: true })
      // Set the mode explicitly, because the umask may have reduced it.
      await chmod(draft, mode)
      if (owner) await chown(draft, owner.uid, owner.gid)
      await publish(draft, path)
      // Sync the directory, so that a power cut cannot bring back the old file after other hosts have come to rely on
      // the new one.
      await using directory = await open(dirname(path))
      await directory.sync().catch((thrown) => {
        // Ignore EINVAL, which means that this filesystem cannot sync a directory.
        if (errorCodeOf(thrown) !== 'EINVAL') throw thrown
      })
    } finally {
      await rm(draft, { force: true })
    }
  }

/** Creates or replaces a file atomically. A program that has the old file open is not affected. */
export const replaceFile: Write = writer(rename)

/** Creates a file atomically. Rejects with EEXIST if it already exists. */
export const createFile: Write = writer(link)
