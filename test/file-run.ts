/** Runs one test file in Node's test runner, within a time limit. */

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { text } from 'node:stream/consumers'
import { stripVTControlCharacters } from 'node:util'
import { kill } from '../simulations/lab/leftovers.ts'
import { registerCleanup } from '../simulations/lab/run-with-cleanup.ts'

export interface TestFileResult {
  readonly file: string
  /** Why the file failed, or undefined if it passed. */
  readonly failure: string | undefined
  /** Node's report without its totals. */
  readonly report: string
  readonly passed: number
  readonly seconds: number
  /** The lines of `report` that name a skipped test. */
  readonly skipped: readonly string[]
}

/** How long Node's test runner has after SIGTERM to report its finished tests, before it is killed. */
const graceMs = 5_000
const summaryLinePattern =
  /^ℹ (tests|suites|pass|fail|cancelled|skipped|todo|duration_ms) [\d.]+\n/gm
/** Matches a skipped test, and a failed one that is marked as `todo`, which Node does not count as a failure. */
const skippedTestPattern = /(?<=^ *[﹣⚠] ).*/gm

/**
 * Runs a test file, passing `flags` to Node, and kills it after `limitMs`.
 *
 * Node's own options are not enough. `--test-timeout` does not stop a file that leaves a socket open, and
 * `--test-force-exit` can report a failed file as passed.
 */
export async function runTestFile(
  file: string,
  limitMs: number,
  flags: readonly string[] = [],
): Promise<TestFileResult> {
  const fromMs = performance.now()
  const runner = spawn(process.execPath, ['--test', '--test-reporter=spec', ...flags, file], {
    // Use a separate process group, so that a hanging test's child processes can be killed with it.
    detached: true,
    stdio: ['ignore', 'pipe', 'inherit'],
    // Unset NODE_TEST_CONTEXT. Otherwise Node's runner assumes that it is inside a test and runs nothing.
    env: { ...process.env, NODE_TEST_CONTEXT: undefined },
  })
  const exited = once(runner, 'exit')
  const stopRunner = registerCleanup(async () => {
    if (runner.pid === undefined) return
    kill(-runner.pid, 'SIGTERM')
    await Promise.race([exited, once(AbortSignal.timeout(graceMs), 'abort')])
    kill(-runner.pid)
  })
  let failure: string | undefined
  const limit = setTimeout(() => {
    failure = `did not end within ${limitMs / 1_000} s`
    void stopRunner()
  }, limitMs)
  const [output] = await Promise.all([text(runner.stdout), exited])
  clearTimeout(limit)
  await stopRunner()
  if (runner.exitCode !== 0) failure ??= 'failed'
  const report = stripVTControlCharacters(output)
  const skipped = report.match(skippedTestPattern) ?? []
  if (skipped.length > 0 && process.env.CI === 'true')
    failure ??= 'skipped a test, which CI=true forbids'
  return {
    file,
    failure,
    report: report.replace(summaryLinePattern, '').trimEnd(),
    passed: Number(/^ℹ pass (\d+)$/m.exec(report)?.[1] ?? 0),
    seconds: (performance.now() - fromMs) / 1_000,
    skipped,
  }
}
