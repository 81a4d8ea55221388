/** Runs one test file in Node's test runner, within a time limit. */

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { text } from 'node:stream/consumers'
import { stripVTControlCharacters } from 'node:util'
import { cleanup } from '../simulations/lab/command.ts'
import { kill } from '../simulations/lab/remains.ts'

export interface FileResult {
  readonly file: string
  /** Undefined if the file passed. */
  readonly failure: string | undefined
  /** Node's report without its totals. */
  readonly report: string
  readonly passed: number
  /** The report's line for each skipped test. */
  readonly skipped: readonly string[]
}

/** Time for Node's runner to report the tests that it has finished. */
const graceMs = 5_000
const totals = /^ℹ (tests|suites|pass|fail|cancelled|skipped|todo|duration_ms) [\d.]+\n/gm

/**
 * `flags` go to Node. Its own limits would not do: `--test-timeout` misses a file that leaves a socket open, and with
 * `--test-force-exit` a file that ends before its report was read counts as passed.
 */
export async function runFile(
  file: string,
  limitMs: number,
  flags: readonly string[] = [],
): Promise<FileResult> {
  const runner = spawn(process.execPath, ['--test', '--test-reporter=spec', ...flags, file], {
    // In its own process group, so that the processes of a hanging test end with it.
    detached: true,
    stdio: ['ignore', 'pipe', 'inherit'],
    // With this variable, Node's runner takes itself for a test and runs nothing.
    env: { ...process.env, NODE_TEST_CONTEXT: undefined },
  })
  const exited = once(runner, 'exit')
  const end = cleanup(async () => {
    if (runner.pid === undefined) return
    kill(-runner.pid, 'SIGTERM')
    await Promise.race([exited, once(AbortSignal.timeout(graceMs), 'abort')])
    kill(-runner.pid)
  })
  let failure: string | undefined
  const limit = setTimeout(() => {
    failure = `did not end within ${limitMs / 1_000} s`
    void end()
  }, limitMs)
  const [output] = await Promise.all([text(runner.stdout), exited])
  clearTimeout(limit)
  await end()
  if (runner.exitCode !== 0) failure ??= 'failed'
  const report = stripVTControlCharacters(output)
  return {
    file,
    failure,
    report: report.replace(totals, '').trimEnd(),
    passed: Number(/^ℹ pass (\d+)$/m.exec(report)?.[1] ?? 0),
    skipped: report.match(/(?<=^ *﹣ ).*/gm) ?? [],
  }
}
