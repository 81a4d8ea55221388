/** Reads the host's configuration files, any of which may be missing or unreadable. */

import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { errorCodeOf } from '../../ports/errors.ts'

export const findFiles = (globs: readonly string[], root: string): string[] =>
  globSync([...globs], { cwd: root }).map((path) => join(root, path))

export const readWithoutComments = (path: string): string =>
  readFileOrEmpty(path).replace(/^\s*[#;].*/gm, '')

/** Returns the file's trimmed contents: empty if there is no such file, and undefined if it cannot be read. */
export function readFileIfKnown(path: string): string | undefined {
  try {
    return readFileSync(path, 'utf8').trim()
  } catch (thrown) {
    return ['ENOENT', 'ENOTDIR', 'EISDIR'].includes(errorCodeOf(thrown)) ? '' : undefined
  }
}

/** Only for a file whose absence leads to no removal and to no permission. */
export const readFileOrEmpty = (path: string): string => readFileIfKnown(path) ?? ''
