/** Implements `npm run chaos`, which injects random faults into a cluster of real containers and prints the result. */

import { createWriteStream, readFileSync, writeFileSync } from 'node:fs'
import { requireDocker } from '../lab/dockerd.ts'
import { requireRootAndIproute } from '../lab/iproute.ts'
import { LabConsole } from '../lab/lab-console.ts'
import { keepTemporaryFilesInMemory } from '../lab/memory-directory.ts'
import { interruptSignal, registerCleanup, runMainWithCleanup } from '../lab/run-with-cleanup.ts'
import { shrink } from '../shrink.ts'
import { type ChaosResult, evaluateRun } from './evaluation/evaluate.ts'
import { type ChaosLogLine, formatChaosLogLine, parseChaosLog } from './evaluation/log-line.ts'
import { renderChaosReport } from './evaluation/report-page.ts'
import { formatChaosResult } from './format-result.ts'
import { type ChaosRunRequest, parseChaosArguments, usageText } from './options.ts'
import { faultCatalogue } from './plan/catalogue.ts'
import { scenarios } from './plan/scenarios.ts'
import {
  type ChaosSchedule,
  formatReplayArguments,
  formatSchedule,
  scheduleShrinkingSteps,
} from './plan/schedule.ts'
import { ChaosSession } from './session.ts'

await runMainWithCleanup(() => main(process.argv.slice(2)))

async function main(args: string[]): Promise<number> {
  const request = parseChaosArguments(args)
  if (typeof request === 'string') {
    console.error(request)
    return 2
  }
  switch (request.type) {
    case 'help':
      console.log(usageText)
      return 0
    case 'list':
      console.log(formatScenarioList())
      return 0
    case 'plan':
      console.log(formatSchedule(request.schedule))
      return 0
    case 'check':
      return evaluateLogFile(request)
    case 'play':
      return runChaos(request)
  }
}

function evaluateLogFile({ file, report }: { file: string; report: string | undefined }): number {
  try {
    return evaluateAndReport(parseChaosLog(readFileSync(file, 'utf8')), report).violations
      .length === 0
      ? 0
      : 1
  } catch (error) {
    console.error(`--check ${file}: ${error instanceof Error ? error.message : String(error)}`)
    return 2
  }
}

async function runChaos(request: ChaosRunRequest): Promise<number> {
  const screen = new LabConsole()
  console.log(formatSchedule(request.schedule))
  requireRootAndIproute()
  await requireDocker()
  keepTemporaryFilesInMemory()
  const opening = ChaosSession.open(screen)
  registerCleanup(async () => {
    // Close the session only if it opened. A session that fails to open cleans up after itself.
    const left = await opening.then(
      (session) => session.close(),
      () => [],
    )
    if (left.length > 0) throw new Error(`the machine is not as it was:\n${left.join('\n')}`)
  })
  const session = await opening
  interruptSignal.throwIfAborted()
  const { schedule, repetitions, shrinkBudgetMs, logFile, report } = request
  let failed = 0
  for (let time = 1; time <= repetitions; time += 1) {
    const verdict = evaluateAndReport(await runAndSaveLog(session, schedule, logFile), report)
    if (verdict.violations.length > 0) failed += 1
  }
  if (repetitions > 1) screen.title(`${failed} of ${repetitions} runs failed`)
  if (failed > 0 && shrinkBudgetMs > 0)
    await shrinkFailingSchedule(session, screen, schedule, shrinkBudgetMs)
  return failed === 0 ? 0 : 1
}

async function shrinkFailingSchedule(
  session: ChaosSession,
  screen: LabConsole,
  schedule: ChaosSchedule,
  withinMs: number,
): Promise<void> {
  const end = performance.now() + withinMs
  const smallest = await shrink(schedule, scheduleShrinkingSteps(schedule), {
    hasTime: () => performance.now() < end,
    fails: async (fewer) => {
      screen.title(`fewer faults: ${formatReplayArguments(fewer)}`)
      const lines: ChaosLogLine[] = []
      await session.runSchedule(fewer, (line) => lines.push(line))
      return evaluateRun(lines).violations.length > 0
    },
  })
  console.log(`\nthe smallest that failed:\n${formatSchedule(smallest)}`)
}

/** Runs the schedule and returns its log, which it also writes to the file `logFile`. */
async function runAndSaveLog(
  session: ChaosSession,
  schedule: ChaosSchedule,
  logFile: string,
): Promise<ChaosLogLine[]> {
  const lines: ChaosLogLine[] = []
  const file = createWriteStream(logFile)
  try {
    await session.runSchedule(schedule, (line) => {
      lines.push(line)
      file.write(formatChaosLogLine(line))
    })
  } finally {
    file.end()
  }
  return lines
}

function evaluateAndReport(
  lines: readonly ChaosLogLine[],
  report: string | undefined,
): ChaosResult {
  const verdict = evaluateRun(lines)
  const schedule = lines.find((line) => line.type === 'run')?.schedule
  const replayArguments = schedule ? formatReplayArguments(schedule) : ''
  console.log(`\n${formatChaosResult(verdict, replayArguments)}`)
  if (report !== undefined) {
    writeFileSync(report, renderChaosReport(lines, verdict, replayArguments))
    console.log(`how it went: ${report}`)
  }
  return verdict
}

function formatScenarioList(): string {
  return scenarios
    .flatMap(({ name, guarantee, faults }) => [
      `${name}: ${guarantee}`,
      ...(name === 'everything'
        ? []
        : faults.map((fault) => `  ${fault.padEnd(20)}${faultCatalogue[fault].description}`)),
    ])
    .join('\n')
}
