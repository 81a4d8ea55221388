/** Runs and stops child processes. */

import { type ChildProcess, execFile } from 'node:child_process'
import { once } from 'node:events'
import { lacking, type Package, path, textOf } from '../../setup/machine.ts'

export interface LabProgramResult {
  readonly exitCode: number
  readonly stdout: string
  readonly stderr: string
}

export interface RunOptions {
  /** Environment variables to set in addition to those of this process. */
  readonly env?: NodeJS.ProcessEnv
  readonly timeoutMs?: number
  readonly cwd?: string
}

export function requirePackages(packages: readonly Package[]): void {
  const missing = lacking(packages).map(textOf).join(', ')
  if (missing !== '') throw new Error(`this machine lacks ${missing}: npm run setup`)
}

/** Runs a command and resolves with its stdout. If the command fails, rejects with the last 20 lines of its output. */
export async function run(command: readonly string[], options?: RunOptions): Promise<string> {
  const { exitCode, stdout, stderr } = await runAllowingFailure(command, options)
  if (exitCode === 0) return stdout
  const outputTail = (stderr.trim() || stdout.trim()).split('\n').slice(-20)
  throw new Error(`${command.join(' ')}: exit code ${exitCode}: ${outputTail.join('\n')}`)
}

/**
 * Runs a command and resolves with its exit code and output, even if it fails. Rejects if the program does not exist.
 */
export function runAllowingFailure(
  [program = '', ...words]: readonly string[],
  { env: variables, timeoutMs = 300_000, cwd }: RunOptions = {},
): Promise<LabProgramResult> {
  const env = { ...process.env, PATH: path, ...variables }
  const options = { env, cwd, timeout: timeoutMs, maxBuffer: 64 * 1024 * 1024 }
  return new Promise((resolve, reject) => {
    execFile(program, words, options, (error, stdout, stderr) => {
      if (error?.code === 'ENOENT') return reject(new Error(`the command ${program} is missing`))
      const exitCode = typeof error?.code === 'number' ? error.code : error ? -1 : 0
      resolve({ exitCode, stdout, stderr })
    })
  })
}

export const isRunning = (child: ChildProcess): boolean =>
  child.exitCode === null && child.signalCode === null

/** Waits for the child to exit. Resolves with the exit code, or null if a signal killed it. */
export async function waitForExit(child: ChildProcess): Promise<number | null> {
  if (isRunning(child)) await once(child, 'exit')
  return child.exitCode
}

export async function stopProcess(
  child: ChildProcess | undefined,
  signal?: NodeJS.Signals,
): Promise<void> {
  if (child?.kill(signal)) await waitForExit(child)
}
