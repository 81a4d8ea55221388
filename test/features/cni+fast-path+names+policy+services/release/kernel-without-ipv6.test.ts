/** Boots Debian's kernel without IPv6, and takes half of the modules away. */

import { join } from 'node:path'
import { test } from 'node:test'
import { runTestsOnStockKernel } from '../../../e2e/emulated-tests.ts'

test('everything works without IPv6, and status names a missing module', (t) =>
  runTestsOnStockKernel(t, join(import.meta.dirname, 'kernel-parts.ts'), {
    kernelOptions: 'ipv6.disable=1',
    timeoutMs: 29 * 60_000,
  }))
