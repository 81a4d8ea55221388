/** Writes a file so that it appears whole or not at all. */

import { chmod, chown, link, open, rename, rm, writeFile } from 'node:fs/promises'
import { dirname } from 'node:path'
import { codeOf } from '../../ports/thrown.ts'

type Write = (
  path: string,
  contents: string | Buffer,
  mode: number,
  draft?: string,
  owner?: { readonly uid: number; readonly gid: number },
) => Promise<void>

/** The draft's name is random, because processes in different containers may have the same pid. */
const writer =
  (publish: typeof rename): Write =>
  async (path, contents, mode, draft = `${path}.${crypto.randomUUID()}`, owner = undefined) => {
    try {
      await rm(draft, { force: true })
      await writeFile(draft, contents, { mode, flag: 'wx', flush: true })
      // Independent of the process's umask.
      await chmod(draft, mode)
      if (owner) await chown(draft, owner.uid, owner.gid)
      await publish(draft, path)
      // Other hosts may come to rely on the new file, so a power cut must not bring the old one back.
      await using directory = await open(dirname(path))
      await directory.sync().catch((thrown) => {
        // Some filesystems cannot sync a directory.
        if (codeOf(thrown) !== 'EINVAL') throw thrown
      })
    } finally {
      await rm(draft, { force: true })
    }
  }

/** A running program keeps the file that it has opened. */
export const replaceFile: Write = writer(rename)

/** Rejects with EEXIST if the name is taken. */
export const createFile: Write = writer(link)
