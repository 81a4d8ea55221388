/** Makes files that even root cannot read, because each is a link to itself. */

import { mkdirSync, mkdtempSync, rmSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import type { TestContext } from 'node:test'

export function directoryWithUnreadable(t: TestContext, ...files: readonly string[]): string {
  const root = mkdtempSync(join(tmpdir(), 'starling-unreadable-'))
  t.after(() => rmSync(root, { recursive: true }))
  for (const path of files.map((file) => join(root, file))) {
    mkdirSync(dirname(path), { recursive: true })
    symlinkSync(path, path)
  }
  return root
}
