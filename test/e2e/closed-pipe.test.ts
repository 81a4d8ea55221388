/** Tests that commands clean up when nobody reads their output any more, as in `npm run lab | head`. */

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readdirSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { namespacesWithPrefix, requireRootAndIproute } from '../../simulations/lab/iproute.ts'
import { until } from './lab.ts'

/** Each with the start of the names that it creates. demo.test.ts has the demo, of which only one can run. */
const commands = [
  ['starling-lab', 'simulations/lab/run.ts'],
  ['starling-chaos', 'simulations/chaos/run.ts --hosts 3 --out /dev/null'],
  ['starling-bench-PID', 'bench/run.ts --quick repair allocate'],
] as const

for (const [name, command] of commands) {
  test(`${command} leaves nothing behind if its output is closed`, async (t) => {
    requireRootAndIproute()
    const child = spawn(process.execPath, command.split(' '), {
      cwd: join(import.meta.dirname, '../..'),
    })
    t.after(() => child.kill())
    const exited = once(child, 'exit')
    const prefix = name.replace('PID', String(child.pid))
    await until(
      'it has a namespace',
      async () => (await namespacesWithPrefix(`${prefix}-`)).length > 0,
    )
    child.stdout.destroy()
    child.stderr.destroy()
    await exited
    assert.deepEqual(await namespacesWithPrefix(`${prefix}-`), [])
    assert.ok(!readdirSync(tmpdir()).includes(prefix), 'its directory is gone')
    assert.equal(child.exitCode, 141)
  })
}
