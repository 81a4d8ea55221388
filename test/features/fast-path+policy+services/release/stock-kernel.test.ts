/**
 * Boots Debian's kernel for the tests of the fast path, because the machine that runs the tests may lack flowtables.
 * That takes too long for a slice of the gate.
 */

import { join } from 'node:path'
import { test } from 'node:test'
import { requirePackages } from '../../../../simulations/lab/programs.ts'
import { runTestsOnStockKernel } from '../../../e2e/emulated-tests.ts'

test("the fast path passes its tests on Debian's kernel", (t) => {
  requirePackages(['conntrack', 'ethtool', 'tcpdump'])
  return runTestsOnStockKernel(t, join(import.meta.dirname, 'fast-path.ts'), {
    timeoutMs: 29 * 60_000,
  })
})
