/** Boots Debian's kernel for the test of missing modules. This is the short boot: the release tier has the long ones. */

import { join } from 'node:path'
import { test } from 'node:test'
import { runTestsOnStockKernel } from './emulated-tests.ts'

test("missing modules are named on Debian's kernel", (t) =>
  runTestsOnStockKernel(t, join(import.meta.dirname, 'missing-modules.ts'), {
    timeoutMs: 14 * 60_000,
  }))
