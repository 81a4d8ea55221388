/** Tells starling's files from those of others. */

import { hash } from 'node:crypto'
import { lstatSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'

/** A link is never starling's, even if it leads to the same contents. */
export const isFileAsWritten = ({ path, sha256 }: Record<'path' | 'sha256', string>): boolean =>
  isRegularFile(path) && hash('sha256', readFileSync(path)) === sha256

export const isRegularFile = (path: string): boolean =>
  lstatSync(path, { throwIfNoEntry: false })?.isFile() === true

/**
 * For a file whose former contents are unknown. starling writes each version as a new file, so a later write is
 * somebody else's. Some file systems store no time of birth.
 */
export function wasEditedInPlace(path: string): boolean {
  const { birthtimeMs, mtimeMs } = lstatSync(path)
  return birthtimeMs > 0 && mtimeMs > birthtimeMs + writeDurationMsMax
}

export const writeDurationMsMax = 1_000

export interface RunFiles {
  readonly directory: string
  /** Matches the names of our files. */
  readonly pattern: RegExp
}

export const listRunFiles = ({ directory, pattern }: RunFiles): string[] =>
  lstatSync(directory, { throwIfNoEntry: false })?.isDirectory()
    ? readdirSync(directory).filter((name) => pattern.test(name))
    : []

/** The directory stays, because a container may have mounted it. */
export function removeRunFiles(files: RunFiles): void {
  for (const name of listRunFiles(files)) rmSync(join(files.directory, name), { force: true })
}
