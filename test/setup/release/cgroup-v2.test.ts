/** Boots Debian's kernel with only cgroup v2, as GitHub's runners have it. */

import { join } from 'node:path'
import { test } from 'node:test'
import { runTestsOnStockKernel } from '../../e2e/emulated-tests.ts'

test("runtimes work in a job's container on cgroup v2", (t) =>
  runTestsOnStockKernel(t, join(import.meta.dirname, 'cgroup-v2.ts'), {
    wrapper: ['sh', join(import.meta.dirname, 'job-container.sh')],
    timeoutMs: 29 * 60_000,
  }))
