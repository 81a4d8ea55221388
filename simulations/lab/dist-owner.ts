/** Restores the owner of dist/ after a run with sudo, so that the checkout's owner can still build. */

import { execFileSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { registerCleanup } from './run-with-cleanup.ts'

const project = join(import.meta.dirname, '../..')
const dist = join(project, 'dist')

export function chownBuildOutputOnExit(): void {
  if (process.getuid?.() !== 0) return
  registerCleanup(async () => {
    if (existsSync(dist)) execFileSync('chown', ['-R', `--reference=${project}`, dist])
  })
}
