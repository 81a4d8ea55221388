/** Plays two scenarios of `npm run chaos` on real Docker hosts. */

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { execute } from '../../simulations/lab/programs.ts'

const chaos = join(import.meta.dirname, '../../simulations/chaos/run.ts')

for (const options of [
  '--scenario everything --hosts 6 --duration 120 --seed 26',
  '--scenario encryption --hosts 4 --duration 30 --seed 11',
]) {
  test(`chaos finds no violation with ${options}`, async (t) => {
    const command = [process.execPath, chaos, ...options.split(' ')]
    const { exitCode, stdout, stderr } = await execute(command, { timeoutMs: 10 * 60_000 })
    assert.equal(exitCode, 0, `${stdout}${stderr}`)
    assert.match(stdout, /^no violation$/m)
    t.diagnostic(/^echoes: .*/m.exec(stdout)?.[0] ?? '')
  })
}
