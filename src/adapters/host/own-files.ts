/** Tells whether a file is still as starling wrote it. */

import { hash } from 'node:crypto'
import { lstatSync, readFileSync } from 'node:fs'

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
