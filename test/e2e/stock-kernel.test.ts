/** Boots Debian's kernel for the tests of modules and of WireGuard, which the machine that runs the tests may lack. */

import { join } from 'node:path'
import { test } from 'node:test'
import { runTestsOnStockKernel } from './emulated-tests.ts'

const at = (file: string) => join(import.meta.dirname, file)

test("missing modules and the kernel's WireGuard pass their tests on Debian's kernel", (t) =>
  // In this order, because the test of modules needs a kernel that has loaded nothing yet.
  runTestsOnStockKernel(t, at('wireguard-kernel.ts'), {
    earlier: [at('missing-modules.ts'), at('bridge-netfilter.ts')],
    timeoutMs: 14 * 60_000,
  }))
