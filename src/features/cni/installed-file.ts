/** Writes files into a runtime's directories, so that it never sees an incomplete one. */

import { randomUUID } from 'node:crypto'
import { existsSync } from 'node:fs'
import { chmod, link, mkdir, readFile, rename, rm, stat, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { CodedError, codeOf } from '../../ports/thrown.ts'
import { ipamPlugin } from './wire/conflist.ts'

/** Files that were already written remain, which does no harm. */
export class InstallationError extends CodedError<
  'no-plugin' | 'no-bridge-plugin' | 'no-common-version' | 'foreign' | 'unwritable'
> {}

/** An unchanged file is not written again. */
export function replace(path: string, contents: string | Buffer, mode: number): Promise<void> {
  return writing(async () => {
    if (existsSync(path)) {
      const isSame = (await readFile(path)).equals(Buffer.from(contents))
      if (isSame && ((await stat(path)).mode & 0o777) === mode) return
    }
    await withDraft(path, contents, mode, (draft) => rename(draft, path))
  })
}

/** Keeps whatever has that name already, even if another installer has only just put it there. */
export const create = (path: string, contents: Buffer, mode: number): Promise<void> =>
  writing(() =>
    withDraft(path, contents, mode, (draft) =>
      link(draft, path).catch((thrown) => {
        if (codeOf(thrown) !== 'EEXIST') throw thrown
      }),
    ),
  )

export async function writing(write: () => Promise<void>): Promise<void> {
  try {
    await write()
  } catch (thrown) {
    if (!(thrown instanceof Error && 'code' in thrown)) throw thrown
    throw new InstallationError('unwritable', `${thrown.message}: let starling write there`)
  }
}

export const isDraft = (name: string): boolean =>
  /^\.[0-9a-f-]{36}\.(.*)$/.exec(name)?.[1] === ipamPlugin

async function withDraft(
  path: string,
  contents: string | Buffer,
  mode: number,
  publish: (draft: string) => Promise<void>,
): Promise<void> {
  // Runtimes ignore such names. It is random because installers in different containers may have the same pid.
  const draft = join(dirname(path), `.${randomUUID()}.${ipamPlugin}`)
  await mkdir(dirname(path), { recursive: true })
  try {
    await writeFile(draft, contents, { flag: 'wx', flush: true })
    // Independent of the process's umask.
    await chmod(draft, mode)
    await publish(draft)
  } finally {
    await rm(draft, { force: true })
  }
}
