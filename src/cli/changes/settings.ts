/** Writes the settings and the key so that the journal knows them as starling's. */

import { existsSync, realpathSync } from 'node:fs'
import { mkdir } from 'node:fs/promises'
import { dirname } from 'node:path'
import { createNewFileAtomically, draftPathOf } from '../../adapters/host/atomic-file.ts'
import { isFileAsWritten } from '../../adapters/host/own-files.ts'
import { replaceFileKeepingPermissions } from '../replace-file.ts'
import { defaultSettingsPath, type Service } from '../service.ts'
import { wrapWriteErrors } from '../session.ts'
import { type Change, fileEntry } from './entry.ts'
import type { Journal } from './journal.ts'

/** Other settings may be meant for another host, or for a user who cannot write the journal. */
export const areSettingsInstalled = (path: string, service: Service | undefined): boolean =>
  process.getuid?.() === 0 &&
  (service !== undefined || dirname(path) === dirname(defaultSettingsPath))

/** `files` maps each path to its contents. */
export const creationOfSettings = (files: ReadonlyMap<string, string>): Required<Change> => ({
  subject: 'settings',
  action: ['write', [...files.keys()].join(' and ')],
  entries: [...files].map(([path, text]) => fileEntry(path, text)).reverse(),
  async run() {
    for (const [file, text] of files)
      await wrapWriteErrors(file, async () => {
        await mkdir(dirname(file), { recursive: true, mode: 0o700 })
        await createNewFileAtomically(file, text, 0o600, draftPathOf(file))
      })
  },
})

export interface Rewrite {
  readonly path: string
  readonly contents: string | Buffer
  /** True if the new contents keep nothing of the old ones. Otherwise a file of the operator stays the operator's. */
  readonly takesOver?: boolean
  /** The file whose mode and owner the new one gets. */
  readonly like?: string
}

export async function rewriteFile(journal: Journal, rewrite: Rewrite): Promise<void> {
  const { path, contents, takesOver, like } = rewrite
  const next = fileEntry(existsSync(path) ? realpathSync(path) : path, contents)
  const former = (await journal.list('settings'))
    .filter((entry) => entry.kind === 'file')
    .filter((entry) => existsSync(entry.path) && realpathSync(entry.path) === next.path)
  const isOwn = takesOver || former.some(isFileAsWritten)
  if (isOwn) await journal.record('settings', [next])
  await replaceFileKeepingPermissions(path, contents, like)
  if (isOwn) for (const each of former) if (!isFileAsWritten(each)) await journal.forget(each)
}
