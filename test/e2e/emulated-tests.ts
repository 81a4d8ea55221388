/** Runs test files on Debian's kernel, for what the machine that runs the tests may lack. */

import assert from 'node:assert/strict'
import type { TestContext } from 'node:test'
import { executable } from '../../simulations/lab/host.ts'
import { run } from '../../simulations/lab/programs.ts'
import { runInStockKernelVm } from '../../simulations/lab/virtual-machine.ts'

interface Boot {
  readonly kernelOptions?: string
  /** A command that runs the tests, which it gets as its arguments. */
  readonly wrapper?: readonly string[]
  readonly timeoutMs: number
}

/** Boots the emulated machine for `file`. Fails unless all its tests pass. */
export async function runTestsOnStockKernel(
  t: TestContext,
  file: string,
  { kernelOptions = '', wrapper = [], timeoutMs }: Boot,
): Promise<void> {
  // Stripping the types of the sources would take long in the emulator. Load them here, without running a test, to
  // fill the compile cache.
  await run([process.execPath, '--test-skip-pattern=.', file])
  const cache = `NODE_COMPILE_CACHE=${process.env.NODE_COMPILE_CACHE ?? ''}`
  const tests = [process.execPath, '--test-reporter=tap', file]
  const { exitCode, stdout } = await runInStockKernelVm(
    [...wrapper, 'env', `LAB_PROGRAM=${executable}`, cache, ...tests],
    timeoutMs,
    kernelOptions,
  )
  assert.equal(exitCode, 0, stdout)
  const passed = stdout.match(/(?<=^ *ok \d+ - ).*/gm) ?? []
  assert.ok(passed.length > 0, stdout)
  for (const name of passed) t.diagnostic(name)
}
