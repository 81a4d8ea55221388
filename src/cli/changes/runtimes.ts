/**
 * Finds the host's container runtimes and sets each up to use starling, by running the same subcommand that a user
 * would.
 */

import { execFile } from 'node:child_process'
import type { Config } from '../../config/derived.ts'
import { errorMessageOf } from '../../ports/errors.ts'
import { SerialQueue } from '../../ports/serial-queue.ts'
import { type CliFeatures, loadContainerRuntimes } from '../feature.ts'
import type { ContainerRuntime, RuntimeSetupPlan } from '../runtime.ts'
import { exitCode } from '../session.ts'
import type { StepWork } from '../step-reporter.ts'
import type { Host } from './area.ts'
import type { Journal } from './journal.ts'

export type DetectedRuntime = RuntimeSetupPlan & { readonly runtime: ContainerRuntime }

export async function findRuntimes(
  config: Config,
  features: CliFeatures,
  plan: 'planSetup' | 'planUpdate',
): Promise<DetectedRuntime[]> {
  const runtimes = config.bridge === '' ? [] : await loadContainerRuntimes(features)
  const plans = await Promise.all(runtimes.map((runtime) => runtime[plan]?.(config)))
  return runtimes.flatMap((runtime, at) => (plans[at] ? { ...plans[at], runtime } : []))
}

/** Runs each runtime's set-up command and reports the result. Returns the exit code. */
export async function setUpContainerRuntimes(
  runtimes: readonly DetectedRuntime[],
  { loaded, steps }: Host,
  journal: Journal,
): Promise<number> {
  const commands = runtimes.filter((each) => 'command' in each)
  for (const { entries, area = 'plugins' } of commands)
    if (entries) await journal.record(area, entries)
  // The commands of one area take turns, because podman's network may need the CNI plugin.
  const { socket } = loaded.config
  const queue = new SerialQueue()
  const results = new Map(
    (steps.isDryRun ? [] : commands).map(({ runtime, command, run, area = 'plugins' }) => [
      runtime,
      queue.runFor(area, () => (run ? runHere(run) : runChild(command, socket))),
    ]),
  )
  let code: number = exitCode.success
  for (const { runtime, ...plan } of runtimes) {
    if ('skipped' in plan) {
      steps.print(runtime.name, `left alone: ${plan.skipped}`)
      continue
    }
    const run: StepWork = async (reportAs) => {
      const { isDone, text } = (await results.get(runtime)) ?? {}
      reportAs(isDone ? `${text}` : `failed: ${text}`)
      if (!isDone) code = exitCode.failed
    }
    await steps.perform(runtime.name, ['run', `starling ${plan.command.join(' ')}`], run)
  }
  return code
}

interface Outcome {
  readonly isDone: boolean
  readonly text: string
}

async function runHere(
  run: (output: Pick<Console, 'log' | 'error'>) => Promise<number>,
): Promise<Outcome> {
  const lines: string[] = []
  const add = (line: string) => void lines.push(line)
  const code = await run({ log: add, error: add }).catch((thrown) => add(errorMessageOf(thrown)))
  return { isDone: code === exitCode.success, text: toOneLine(lines.join('\n')) }
}

const runChild = (command: readonly string[], socket: string): Promise<Outcome> =>
  new Promise((resolve) => {
    const words = [process.argv[1] ?? '', ...command, '--socket', socket]
    execFile(process.execPath, words, (error, stdout, stderr) =>
      resolve({ isDone: error === null, text: toOneLine(`${stdout}${stderr}`) }),
    )
  })

/** Leaves out the purely informational lines. */
const toOneLine = (output: string): string =>
  output
    .replace(/^starling: /gm, '')
    .trim()
    .split('\n')
    .filter((line) => !/^CNI \d| at CHECK/.test(line))
    .join('; ')
