/** The files that a feature keeps beside the agent's socket, for a process that outlives the agent. */

import {
  chmodSync,
  lstatSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { join } from 'node:path'
import { isRegularFile } from './own-files.ts'

export interface RunFiles {
  readonly directory: string
  /** Matches the names of our files. */
  readonly pattern: RegExp
}

export const listRunFiles = ({ directory, pattern }: RunFiles): string[] =>
  lstatSync(directory, { throwIfNoEntry: false })?.isDirectory()
    ? readdirSync(directory).filter((name) => pattern.test(name))
    : []

/**
 * Replaces a file whole, unless it has this text. An empty text removes it. The directory is in memory, so no write is
 * worth a turn of the event loop, or a sync. Other users may read the file.
 */
export function writeRunFile({ directory }: RunFiles, name: string, text: string): void {
  const path = join(directory, name)
  const isPresent = isRegularFile(path)
  if (text === (isPresent ? readFileSync(path, 'utf8') : '')) return
  if (text === '') return rmSync(path)
  if (!isPresent && mkdirSync(directory, { recursive: true })) chmodSync(directory, 0o755)
  // Beside the directory, so that whoever watches it hears only of whole files.
  const draft = `${directory}.draft`
  writeFileSync(draft, text)
  chmodSync(draft, 0o644)
  renameSync(draft, path)
}

/** The directory stays, because a container may have mounted it. */
export function removeRunFiles(files: RunFiles): void {
  for (const name of listRunFiles(files)) rmSync(join(files.directory, name), { force: true })
}
