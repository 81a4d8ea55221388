/** Boots Debian's kernel for the tests of modules and of WireGuard, which the machine that runs the tests may lack. */

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { runInStockKernelVm } from '../../simulations/lab/emulator.ts'
import { executable } from '../../simulations/lab/host.ts'
import { run } from '../../simulations/lab/programs.ts'

test("missing modules and the kernel's WireGuard pass their tests on Debian's kernel", async (t) => {
  const at = (file: string) => join(import.meta.dirname, file)
  // In this order, because the first needs a kernel that has loaded nothing yet.
  const tests = ['--import', at('missing-modules.ts'), at('wireguard-kernel.ts')]
  // Stripping the types of the sources would take long in the emulator. Load them here, without running a test, to
  // fill the compile cache.
  await run([process.execPath, '--test-skip-pattern=.', at('wireguard-kernel.ts')])
  const cache = `NODE_COMPILE_CACHE=${process.env.NODE_COMPILE_CACHE ?? ''}`
  const { exitCode, stdout } = await runInStockKernelVm(
    ['env', `LAB_PROGRAM=${executable}`, cache, process.execPath, '--test-reporter=tap', ...tests],
    14 * 60_000,
  )
  assert.equal(exitCode, 0, stdout)
  const passed = stdout.match(/(?<=^ *ok \d+ - ).*/gm) ?? []
  assert.ok(passed.length > 0, stdout)
  for (const name of passed) t.diagnostic(name)
})
