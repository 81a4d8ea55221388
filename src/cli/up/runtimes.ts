/** Finds the host's container runtimes, and connects each with the command that a person would type. */

import { execFile } from 'node:child_process'
import type { Config } from '../../config/derived.ts'
import type { LoadedConfig } from '../../config/source.ts'
import { type Features, runtimesOf } from '../feature.ts'
import type { Connection, Runtime } from '../runtime.ts'
import { exitCode } from '../session.ts'
import type { Steps } from '../steps.ts'

export type Found = Connection & { readonly runtime: Runtime }

export async function findRuntimes(config: Config, features: Features): Promise<Found[]> {
  if (config.bridge === '') return []
  const found: Found[] = []
  for (const runtime of await runtimesOf(features)) {
    const connection = await runtime.find(config)
    if (connection) found.push({ ...connection, runtime })
  }
  return found
}

/** Returns the exit code. */
export async function connectRuntimes(
  runtimes: readonly Found[],
  { config }: LoadedConfig,
  steps: Steps,
): Promise<number> {
  let code: number = exitCode.fine
  for (const { runtime, ...connection } of runtimes) {
    if ('skipped' in connection) steps.print(runtime.name, `left alone: ${connection.skipped}`)
    else if (steps.isDry)
      steps.print(runtime.name, `would run starling ${connection.command.join(' ')}`)
    else {
      const { isDone, text } = await connect(connection.command, config)
      steps.print(runtime.name, isDone ? text : `failed: ${text}`)
      if (!isDone) code = exitCode.failed
    }
  }
  return code
}

/**
 * Runs a starling subcommand. Resolves with its output joined into one line, without the purely informational lines.
 */
function connect(
  command: readonly string[],
  { socket }: Config,
): Promise<{ isDone: boolean; text: string }> {
  const words = [process.argv[1] ?? '', ...command, '--socket', socket]
  return new Promise((resolve) => {
    execFile(process.execPath, words, (error, out, complaint) => {
      const lines = `${out}${complaint}`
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
