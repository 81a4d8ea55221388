/** Reads the host's configuration files, any of which may be missing or unreadable. */

import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'

export const findFiles = (globs: readonly string[], root: string): string[] =>
  globSync([...globs], { cwd: root }).map((path) => join(root, path))

export const readWithoutComments = (path: string): string =>
  readFileOrEmpty(path).replace(/^\s*[#;].*/gm, '')

/** Returns the file's trimmed contents, or an empty string if the file is missing or unreadable. */
export function readFileOrEmpty(path: string): string {
  try {
    return readFileSync(path, 'utf8').trim()
  } catch {
    return ''
  }
}
