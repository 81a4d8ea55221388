/** Collects the message codes that real agents report, across all processes of a test run. */

import { appendFileSync, mkdtempSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

const seenCodes = new Set<string>()

/** Starts collecting codes from child processes, in the file `LAB_SEEN_CODES` or a temporary one. Returns its path. */
export function startCollectingLogCodes(): string {
  process.env.LAB_SEEN_CODES ??= join(mkdtempSync(join(tmpdir(), 'starling-codes-')), 'seen')
  appendFileSync(process.env.LAB_SEEN_CODES, '')
  return process.env.LAB_SEEN_CODES
}

export function recordSeenLogCode(code: string | undefined): void {
  const file = process.env.LAB_SEEN_CODES
  if (!file || !code || seenCodes.has(code)) return
  seenCodes.add(code)
  appendFileSync(file, `${code}\n`)
}
