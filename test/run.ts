/**
 * Implements `npm test`. It runs the quick tests, unless `--long`, `--system`, `--runtimes` or `--release` selects
 * another tier, `--fixed` and `--slice` select parts of the real-host tests, or `--changed` selects what a change can
 * affect. Other options are passed to Node.
 */

import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import { installRuntimes } from '../setup/runtimes.ts'
import { chownBuildOutputOnExit } from '../simulations/lab/dist-owner.ts'
import { keepTemporaryFilesInMemory } from '../simulations/lab/memory-directory.ts'
import { interruptSignal, runMainWithCleanup } from '../simulations/lab/run-with-cleanup.ts'
import { startCollectingLogCodes } from '../simulations/lab/seen-codes.ts'
import { inRounds, inStartOrder, readDurations, recordDurations } from './durations.ts'
import { runTestFile, type TestFileResult } from './file-run.ts'
import { runJobsInParallel } from './parallel-jobs.ts'
import { checkAllProblemsWereCaused } from './problem-coverage.ts'
import { projectRoot } from './project-root.ts'
import { missingRequirements, needsRelease } from './requirements.ts'
import { parseTestSelection, type TestSelection } from './selection.ts'
import { concurrencyLimitOf, needsRoot, selectTests, type TestTier, tierOf } from './tiers.ts'

/** The time limit per test file. It is several times what the slowest file takes on two cores. */
const fileTimeoutsMs: Readonly<Record<TestTier, number>> = {
  quick: 5 * 60_000,
  long: 5 * 60_000,
  system: 15 * 60_000,
  runtimes: 15 * 60_000,
  release: 30 * 60_000,
}

await runMainWithCleanup(() => main(process.argv.slice(2)))

async function main(args: string[]): Promise<number> {
  process.chdir(projectRoot)
  const selection = parseTestSelection(args)
  if (typeof selection === 'string') {
    console.error(`cannot test: ${selection}`)
    return 1
  }
  const { files, preview, summary, nodeFlags } = selection
  if (preview || selection.isListOnly)
    console.log([...(preview ?? files.toSorted()), ...summary].join('\n'))
  if (selection.isListOnly || files.length === 0) return 0
  const tiers = new Set(files.map(tierOf))
  const blockers = [
    ...(files.some(needsRoot) ? missingRequirements() : []),
    ...(tiers.has('runtimes') || tiers.has('release')
      ? [(await installRuntimes()) ?? []].flat()
      : []),
  ]
  for (const line of blockers) console.error(`cannot test: ${line}`)
  if (blockers.length > 0) return 1

  keepTemporaryFilesInMemory()
  // Cache compiled code, because hundreds of processes load the same sources.
  process.env.NODE_COMPILE_CACHE ??= join(projectRoot, 'node_modules/.cache/starling-test')
  if ([...tiers].some((each) => each !== 'long')) await build()
  // A release that lies there already may be older than the change.
  if (preview && files.some(needsRelease))
    execFileSync(process.execPath, ['packaging/release.ts'], { stdio: 'inherit' })
  const seenCodesFile = startCollectingLogCodes()
  const results = await runAll(selection)
  printSummary(results)
  // A flag such as --test-name-pattern may leave tests out.
  const wholeFiles = nodeFlags.length === 0 ? results : []
  if (process.env.UPDATE_DURATIONS) {
    const passed = wholeFiles.filter(({ failure }) => !failure)
    recordDurations(new Map(passed.map(({ file, seconds }) => [file, seconds])))
  }
  const hasWholeSystemTier = selectTests('test', 'system').every((file) =>
    wholeFiles.some((result) => result.file === file),
  )
  const hasUncausedProblem = hasWholeSystemTier && !checkAllProblemsWereCaused([seenCodesFile])
  for (const line of summary) console.log(line)
  return hasUncausedProblem || results.some(({ failure }) => failure) ? 1 : 0
}

async function build(): Promise<void> {
  await import('../build.ts')
  chownBuildOutputOnExit()
  // Make tests run the built program, which starts in half the time of the TypeScript sources.
  process.env.LAB_PROGRAM = join(projectRoot, 'dist/starling.js')
}

async function runAll({ files, nodeFlags }: TestSelection): Promise<TestFileResult[]> {
  const results: TestFileResult[] = []
  const runOne = async (file: string): Promise<void> => {
    const result = await runTestFile(file, fileTimeoutsMs[tierOf(file)], nodeFlags)
    interruptSignal.throwIfAborted()
    results.push(result)
    const progress = `[${results.length}/${files.length}]`
    console.log(
      `${progress} ${file} ${result.failure ?? 'passed'} (${result.seconds.toFixed(1)} s)`,
    )
    if (files.length === 1 && !result.failure) console.log(result.report)
  }
  for (const round of inRounds(files))
    await runJobsInParallel(
      inStartOrder(round, readDurations()).map((file) => ({
        run: () => runOne(file),
        concurrencyLimit: concurrencyLimitOf(file),
      })),
    )
  return results
}

function printSummary(results: readonly TestFileResult[]): void {
  const passed = results.reduce((sum, result) => sum + result.passed, 0)
  const failed = results.filter(({ failure }) => failure)
  for (const { file, report } of failed) console.log(`\n${file}:\n${report}`)
  console.log(
    `\n${passed} tests passed in ${process.uptime().toFixed(1)} s; ${failed.length} of ${results.length} files failed`,
  )
  for (const { file, failure } of failed) console.log(`✖ ${file} ${failure}`)
  for (const { file, skipped } of results) {
    for (const test of skipped) console.log(`SKIPPED in ${file}: ${test}`)
  }
}
