/** Boots Debian's kernel, where br_netfilter is a module that nothing has loaded yet. */

import { join } from 'node:path'
import { test } from 'node:test'
import { runTestsOnStockKernel } from '../emulated-tests.ts'

test("br_netfilter is loaded and unloaded on Debian's kernel", (t) =>
  runTestsOnStockKernel(t, join(import.meta.dirname, 'bridge-netfilter.ts'), {
    timeoutMs: 29 * 60_000,
  }))
