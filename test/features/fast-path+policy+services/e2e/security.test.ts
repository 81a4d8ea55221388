/** Boots Debian's kernel for the fast path's security tests, because this machine may lack flowtables. */

import { join } from 'node:path'
import { test } from 'node:test'
import { runTestsOnStockKernel } from '../../../e2e/emulated-tests.ts'

test('the fast path keeps closed what the ordinary path closes', (t) =>
  runTestsOnStockKernel(t, join(import.meta.dirname, 'security.ts'), { timeoutMs: 14 * 60_000 }))
