/** Boots Debian's kernel, and takes away the modules that kernel-without-ipv6.test.ts leaves. */

import { join } from 'node:path'
import { test } from 'node:test'
import { runTestsOnStockKernel } from '../../../e2e/emulated-tests.ts'

test('without a part of the kernel, the rest works, and status names that part', (t) =>
  runTestsOnStockKernel(t, join(import.meta.dirname, 'kernel-parts.ts'), {
    timeoutMs: 29 * 60_000,
  }))
