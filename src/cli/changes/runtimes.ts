/**
 * Finds the host's container runtimes and sets each up to use starling, by running the same subcommand that a user
 * would.
 */

import { execFile } from 'node:child_process'
import type { Config } from '../../config/derived.ts'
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
  const found: DetectedRuntime[] = []
  for (const runtime of config.bridge === '' ? [] : await loadContainerRuntimes(features)) {
    const setupPlan = await runtime[plan]?.(config)
    if (setupPlan) found.push({ ...setupPlan, runtime })
  }
  return found
}

/** Runs each runtime's set-up command and reports the result. Returns the exit code. */
export async function setUpContainerRuntimes(
  runtimes: readonly DetectedRuntime[],
  { loaded, steps }: Host,
  journal: Journal,
): Promise<number> {
  let code: number = exitCode.success
  for (const { runtime, ...plan } of runtimes) {
    if ('skipped' in plan) {
      steps.print(runtime.name, `left alone: ${plan.skipped}`)
      continue
    }
    const run: StepWork = async (reportAs) => {
      const { isDone, text } = await runSubcommand(plan.command, loaded.config)
      reportAs(isDone ? text : `failed: ${text}`)
      if (!isDone) code = exitCode.failed
    }
    if (plan.entries) await journal.record(plan.area ?? 'plugins', plan.entries)
    await steps.perform(runtime.name, ['run', `starling ${plan.command.join(' ')}`], run)
  }
  return code
}

/**
 * Runs a starling subcommand. Resolves with its output joined into one line, without the purely informational lines.
 */
function runSubcommand(
  command: readonly string[],
  { socket }: Config,
): Promise<{ isDone: boolean; text: string }> {
  const words = [process.argv[1] ?? '', ...command, '--socket', socket]
  return new Promise((resolve) => {
    execFile(process.execPath, words, (error, stdout, stderr) => {
      const lines = `${stdout}${stderr}`
        .replace(/^starling: /gm, '')
        .trim()
        .split('\n')
      resolve({
        isDone: error === null,
        text: lines.filter((line) => !/^CNI \d| at CHECK/.test(line)).join('; '),
      })
    })
  })
}
