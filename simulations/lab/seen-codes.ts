/** Collects the message codes that real agents report, across all processes of a test run. */

import { appendFileSync, mkdtempSync, readFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

const seenCodes = new Set<string>()

/** Starts collecting codes from child processes. The returned function reads the codes seen so far. */
export function startCollectingLogCodes(): () => ReadonlySet<string> {
  const file = join(mkdtempSync(join(tmpdir(), 'starling-codes-')), 'seen')
  appendFileSync(file, '')
  process.env.LAB_SEEN_CODES = file
  return () => new Set(readFileSync(file, 'utf8').split('\n'))
}

export function recordSeenLogCode(code: string | undefined): void {
  const file = process.env.LAB_SEEN_CODES
  if (!file || !code || seenCodes.has(code)) return
  seenCodes.add(code)
  appendFileSync(file, `${code}\n`)
}
