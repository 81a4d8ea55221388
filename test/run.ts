/**
 * Implements `npm test`. It runs the quick tests, unless `--long`, `--system`, `--runtimes` or `--release` selects
 * another tier. Other options are passed to Node.
 */

import { join } from 'node:path'
import { lacking, textOf } from '../setup/machine.ts'
import { installRuntimes } from '../setup/runtimes.ts'
import { interruptSignal, runMainWithCleanup } from '../simulations/lab/command.ts'
import { chownBuildOutputOnExit } from '../simulations/lab/dist-owner.ts'
import { keepTemporaryFilesInMemory } from '../simulations/lab/memory-directory.ts'
import { startCollectingLogCodes } from '../simulations/lab/seen-codes.ts'
import { runTestFile, type TestFileResult } from './file-run.ts'
import { runJobsInParallel } from './lanes.ts'
import {
  isCpuIntensiveTest,
  listTestFiles,
  projectRoot,
  selectTests,
  sortSlowestTestsFirst,
  systemTestGroupOf,
  type TestTier,
  tierOf,
} from './tiers.ts'
import { untriggeredProblemCodes } from './uncaused.ts'

/** The time limit per test file. It is several times what the slowest file takes on two cores. */
const fileTimeoutsMs: Readonly<Record<TestTier, number>> = {
  quick: 5 * 60_000,
  long: 5 * 60_000,
  system: 15 * 60_000,
  runtimes: 15 * 60_000,
  release: 30 * 60_000,
}
const isRoot = process.getuid?.() === 0

await runMainWithCleanup(() => main(process.argv.slice(2)))

async function main(args: readonly string[]): Promise<number> {
  process.chdir(projectRoot)
  const tier =
    (['long', 'system', 'runtimes', 'release'] as const).find((each) =>
      args.includes(`--${each}`),
    ) ?? 'quick'
  const flags = args.filter((arg) => arg.startsWith('-') && arg !== `--${tier}`)
  const named = args.filter((arg) => !arg.startsWith('-'))
  const paths = named.length > 0 ? named : ['test']
  const files = new Set(paths.flatMap((path) => selectTests(path, tier)))
  const tiers = new Set(files.values().map(tierOf))
  const blockers = [
    ...paths
      .filter((path) => listTestFiles(path).length === 0)
      .map((path) => `no tests in ${path}`),
    ...([...tiers].some((each) => each !== 'quick' && each !== 'long')
      ? missingRequirements()
      : []),
    ...(tiers.has('runtimes') ? [installRuntimes() ?? []].flat() : []),
  ]
  for (const line of blockers) console.error(`cannot test: ${line}`)
  if (blockers.length > 0) return 1

  keepTemporaryFilesInMemory()
  // Cache compiled code, because hundreds of processes load the same sources.
  process.env.NODE_COMPILE_CACHE ??= join(projectRoot, 'node_modules/.cache/starling-test')
  if ([...tiers].some((each) => each !== 'long')) await build()
  const seen = startCollectingLogCodes()
  const results = await runAll(files, flags)
  printSummary(results)
  const isFullSystemRun = tier === 'system' && named.length + flags.length === 0
  const untriggeredCodes = isFullSystemRun ? untriggeredProblemCodes(seen()) : []
  for (const code of untriggeredCodes)
    console.log(`✖ no test has caused the problem ${code} on a real agent`)
  printFilesNotRun(new Set(paths.flatMap(listTestFiles).filter((file) => !files.has(file))))
  return untriggeredCodes.length > 0 || results.some(({ failure }) => failure) ? 1 : 0
}

function missingRequirements(): string[] {
  return [
    ...(isRoot
      ? []
      : ['not root, and the tests make network namespaces: sudo npm run test:system']),
    ...lacking().map((lack) => `missing ${textOf(lack)}: npm run setup`),
  ]
}

async function build(): Promise<void> {
  await import('../build.ts')
  chownBuildOutputOnExit()
  // Make tests run the built program, which starts in half the time of the TypeScript sources.
  process.env.LAB_PROGRAM = join(projectRoot, 'dist/starling.js')
}

async function runAll(
  files: ReadonlySet<string>,
  flags: readonly string[],
): Promise<TestFileResult[]> {
  const results: TestFileResult[] = []
  const runOne = async (file: string): Promise<void> => {
    const fromMs = performance.now()
    const result = await runTestFile(file, fileTimeoutsMs[tierOf(file)], flags)
    interruptSignal.throwIfAborted()
    results.push(result)
    const progress = `[${results.length}/${files.size}]`
    console.log(`${progress} ${file} ${result.failure ?? 'passed'} (${secondsSince(fromMs)} s)`)
    if (files.size === 1 && !result.failure) console.log(result.report)
  }
  await runJobsInParallel(
    sortSlowestTestsFirst(files).map((file) => ({
      run: () => runOne(file),
      isCpuIntensive: isCpuIntensiveTest(file),
    })),
  )
  return results
}

function printSummary(results: readonly TestFileResult[]): void {
  const passed = results.reduce((sum, result) => sum + result.passed, 0)
  const failed = results.filter(({ failure }) => failure)
  for (const { file, report } of failed) console.log(`\n${file}:\n${report}`)
  console.log(
    `\n${passed} tests passed in ${secondsSince(0)} s; ${failed.length} of ${results.length} files failed`,
  )
  for (const { file, failure } of failed) console.log(`✖ ${file} ${failure}`)
  for (const { file, skipped } of results) {
    for (const test of skipped) console.log(`SKIPPED in ${file}: ${test}`)
  }
}

function printFilesNotRun(files: ReadonlySet<string>): void {
  for (const [tier, left] of Map.groupBy(files, tierOf)) {
    const command = tier === 'quick' ? 'npm test' : `npm run test:${tier}`
    for (const [need, { length }] of Map.groupBy(left, systemTestGroupOf)) {
      const count = length === 1 ? '1 file' : `${length} files`
      console.log(`left to ${command}: ${count}${need === undefined ? '' : ` with ${need}`}`)
    }
  }
}

function secondsSince(fromMs: number): string {
  return ((performance.now() - fromMs) / 1_000).toFixed(1)
}
