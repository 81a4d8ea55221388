/** Writes a file so that it appears whole or not at all. */

import { chmod, link, rename, rm, writeFile } from 'node:fs/promises'

type Write = (
  path: string,
  contents: string | Buffer,
  mode: number,
  draft?: string,
) => Promise<void>

/** The draft's name is random, because processes in different containers may have the same pid. */
const writer =
  (publish: typeof rename): Write =>
  async (path, contents, mode, draft = `${path}.${crypto.randomUUID()}`) => {
    try {
      await rm(draft, { force: true })
      await writeFile(draft, contents, { mode, flag: 'wx', flush: true })
      // Independent of the process's umask.
      await chmod(draft, mode)
      await publish(draft, path)
    } finally {
      await rm(draft, { force: true })
    }
  }

/** A running program keeps the file that it has opened. */
export const replaceFile: Write = writer(rename)

/** Rejects with EEXIST if the name is taken. */
export const createFile: Write = writer(link)
