/** Boots Debian's kernel for the fast path's tests with Pods, because this machine may lack flowtables. */

import { join } from 'node:path'
import { test } from 'node:test'
import { runTestsOnStockKernel } from '../../../e2e/emulated-tests.ts'

test('the fast path follows network policies', (t) =>
  runTestsOnStockKernel(t, join(import.meta.dirname, 'pods.ts'), { timeoutMs: 14 * 60_000 }))
