/**
 * Finds the host's container runtimes and sets each up to use starling, by running the same subcommand that a user
 * would.
 */

import { execFile } from 'node:child_process'
import type { Config } from '../../config/derived.ts'
import type { LoadedConfig } from '../../config/source.ts'
import { type CliFeatures, loadContainerRuntimes } from '../feature.ts'
import type { ContainerRuntime, RuntimeSetupPlan } from '../runtime.ts'
import { exitCode } from '../session.ts'
import type { StepReporter } from '../step-reporter.ts'

export type DetectedRuntime = RuntimeSetupPlan & { readonly runtime: ContainerRuntime }

export async function findRuntimes(
  config: Config,
  features: CliFeatures,
): Promise<DetectedRuntime[]> {
  if (config.bridge === '') return []
  const found: DetectedRuntime[] = []
  for (const runtime of await loadContainerRuntimes(features)) {
    const setupPlan = await runtime.planSetup(config)
    if (setupPlan) found.push({ ...setupPlan, runtime })
  }
  return found
}

/** Runs each runtime's set-up command and reports the result. Returns the exit code. */
export async function setUpContainerRuntimes(
  runtimes: readonly DetectedRuntime[],
  { config }: LoadedConfig,
  steps: StepReporter,
): Promise<number> {
  let code: number = exitCode.success
  for (const { runtime, ...setupPlan } of runtimes) {
    if ('skipped' in setupPlan) steps.print(runtime.name, `left alone: ${setupPlan.skipped}`)
    else if (steps.isDryRun)
      steps.print(runtime.name, `would run starling ${setupPlan.command.join(' ')}`)
    else {
      const { isDone, text } = await runSubcommand(setupPlan.command, config)
      steps.print(runtime.name, isDone ? text : `failed: ${text}`)
      if (!isDone) code = exitCode.failed
    }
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
