/** Creates a file that only its owner may read. It appears whole or not at all, and never replaces another. */

import { link, rm, writeFile } from 'node:fs/promises'

export async function createPrivateFile(path: string, contents: string | Buffer): Promise<void> {
  const temporary = `${path}.${crypto.randomUUID()}`
  try {
    await writeFile(temporary, contents, { mode: 0o600, flag: 'wx', flush: true })
    // Unlike a rename, this fails if the name exists.
    await link(temporary, path)
  } finally {
    await rm(temporary, { force: true })
  }
}
