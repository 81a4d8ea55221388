/** Runs `npm run chaos` for a test. */

import assert from 'node:assert/strict'
import { runAllowingFailure } from '../../../../simulations/lab/programs.ts'
import { projectRoot } from '../../../project-root.ts'

/** Plays a scenario, and fails with its whole output if it finds a violation. */
export async function playChaos(options: string): Promise<void> {
  const { exitCode, stdout, stderr } = await runAllowingFailure(
    [process.execPath, 'simulations/chaos/run.ts', ...options.split(' ')],
    { cwd: projectRoot, timeoutMs: 14 * 60_000 },
  )
  assert.equal(exitCode, 0, stdout + stderr)
  assert.match(stdout, /^no violation$/m)
}
