/** Loads the agent's files into the directory, and again whenever one changes. */

import { readdirSync, readFileSync, watch } from 'node:fs'
import { errorCodeOf } from '../../../ports/errors.ts'
import type { Directory } from '../core/directory.ts'
import { fileNamePattern } from '../core/files.ts'

/** When a tenth of a large cluster fails, queries get their turn between slices of this length. */
const sliceMs = 1

/** The files are in the working directory, because the user of this process may not be able to enter its parents. */
export function followFiles(directory: Directory, onChange: () => void): void {
  const waiting = new Set<string>()
  const load = (file: string) => directory.load(file, readOrEmpty(file))
  const loadSlice = (): void => {
    const until = performance.now() + sliceMs
    for (const file of waiting) {
      if (performance.now() > until) break
      waiting.delete(file)
      load(file)
    }
    if (waiting.size > 0) setImmediate(loadSlice)
    onChange()
  }
  watch('.', (_, file) => {
    if (!file || !fileNamePattern.test(file)) return
    if (waiting.size === 0) setImmediate(loadSlice)
    // The files keep the order of their last writes, because `self.json` releases the queries that wait for others.
    waiting.delete(file)
    waiting.add(file)
  })
  for (const file of readdirSync('.')) if (fileNamePattern.test(file)) load(file)
  onChange()
}

function readOrEmpty(file: string): string {
  try {
    return readFileSync(file, 'utf8')
  } catch (thrown) {
    if (errorCodeOf(thrown) === 'ENOENT') return ''
    throw thrown
  }
}
