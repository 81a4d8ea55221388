/** Boots Debian's kernel for the tests of WireGuard, which the machine that runs the tests may lack. */

import { join } from 'node:path'
import { test } from 'node:test'
import { runTestsOnStockKernel } from '../emulated-tests.ts'

test("the kernel's WireGuard passes its tests on Debian's kernel", (t) =>
  runTestsOnStockKernel(t, join(import.meta.dirname, 'wireguard-kernel.ts'), {
    timeoutMs: 29 * 60_000,
  }))
