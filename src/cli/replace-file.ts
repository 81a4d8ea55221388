/** Replaces a file that the operator may have linked, mounted or given another owner. */

import { existsSync } from 'node:fs'
import { realpath, stat } from 'node:fs/promises'
import { draftPathOf, overwriteFile, replaceFileAtomically } from '../adapters/host/atomic-file.ts'
import { errorCodeOf } from '../ports/errors.ts'
import { CommandError } from './session.ts'

/**
 * Replaces a file atomically, with the mode and owner of `referenceFile`. If `path` is a symbolic link, replaces its
 * target. A file that is a mount point cannot be replaced, and is overwritten.
 */
export async function replaceFileKeepingPermissions(
  path: string,
  contents: string | Buffer,
  referenceFile = path,
): Promise<void> {
  try {
    const target = existsSync(path) ? await realpath(path) : path
    const { mode, uid, gid } = await stat(referenceFile)
    await replaceFileAtomically(target, contents, mode & 0o777, draftPathOf(target), {
      uid,
      gid,
    }).catch((thrown) => {
      // A writable file can also be mounted into a read-only directory.
      if (!['EBUSY', 'EROFS'].includes(errorCodeOf(thrown))) throw thrown
      return overwriteFile(target, contents)
    })
  } catch (thrown) {
    if (errorCodeOf(thrown) === 'EROFS')
      throw new CommandError(
        'unwritable',
        `cannot write ${path}, because it is mounted read-only: mount it writable, or change it where it comes from`,
      )
    const fix = process.getuid?.() === 0 ? 'check its disk and directory' : 'run it as root'
    throw new CommandError('unwritable', `cannot write ${path} (${errorCodeOf(thrown)}): ${fix}`)
  }
}
