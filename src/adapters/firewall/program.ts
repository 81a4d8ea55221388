/** Runs one of the host's firewall programs. */

import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process'
import {
  type CommandLine,
  type ProgramResult,
  runNftWithFallback,
  segfaultExitCode,
} from './nft.ts'

export class ProgramError extends Error {
  readonly isProgramMissing: boolean

  constructor(message: string, isProgramMissing = false) {
    super(message)
    this.name = 'ProgramError'
    this.isProgramMissing = isProgramMissing
  }
}

/** The program ran to completion and reported an error, as opposed to crashing or timing out. */
export class ProgramExitError extends ProgramError {}

export class ProgramTimeoutError extends ProgramError {}

/** Rejects with a ProgramError if the program cannot start, crashes, times out or prints too much. */
export async function runProgramAllowingNonzeroExit(
  commandLine: CommandLine,
  input = '',
  outputLengthMax = Number.POSITIVE_INFINITY,
): Promise<ProgramResult> {
  const [program, ...args] = commandLine
  const limited = (all: CommandLine, text: string) => execute(all, text, outputLengthMax)
  const outcome = await (program === 'nft'
    ? runNftWithFallback(limited, args, input)
    : limited(commandLine, input))
  if (outcome.exitCode !== segfaultExitCode) return outcome
  throw new ProgramError(outcome.stderr.trim() || `the program ${program} has crashed`)
}

/** For programs such as firewall-cmd, which may take long. A missing one gets the exit code 127, as in a shell. */
export const runSlowProgram = async (commandLine: CommandLine): Promise<ProgramResult> =>
  (await execute(commandLine, '', Number.POSITIVE_INFINITY, 90_000).catch(
    ignoreMissingProgram,
  )) ?? {
    exitCode: 127,
    stdout: '',
    stderr: `the program ${commandLine[0]} is not there`,
  }

function execute(
  commandLine: CommandLine,
  input: string,
  outputLengthMax: number,
  timeoutMs = programTimeoutMs,
): Promise<ProgramResult> {
  const [program, ...args] = commandLine
  return new Promise((resolve, reject) => {
    const child =
      takePrespawnedNft(commandLine) ?? spawn(program, args, { env: environmentForChildPrograms })
    const timeout = setTimeout(() => {
      child.kill('SIGKILL')
      reject(
        new ProgramTimeoutError(`the program ${program} did not end within ${timeoutMs / 1_000} s`),
      )
    }, timeoutMs).unref()
    const output = { stdout: '', stderr: '' }
    for (const name of ['stdout', 'stderr'] as const) {
      child[name].setEncoding('utf8').on('data', (text: string) => {
        output[name] += text
        if (output[name].length <= outputLengthMax) return
        child.kill('SIGKILL')
        reject(new ProgramError(`${commandLine.join(' ')} prints more than is read`))
      })
    }
    child.on('error', (error) => reject(toSpawnError(program, error)))
    child.on('close', (exitCode, signal) => {
      clearTimeout(timeout)
      if (exitCode !== null) return resolve({ exitCode, ...output })
      if (signal === 'SIGSEGV')
        return resolve({ exitCode: segfaultExitCode, stdout: '', stderr: '' })
      reject(new ProgramError(`the program ${program} was ended by ${signal}`))
    })
    // Ignore EPIPE: the program may exit without reading all of its input.
    child.stdin.on('error', () => {})
    child.stdin.end(input)
  })
}

const nftStdinCommand = ['nft', '-f', '-'] as const
let prespawnedNft: ChildProcessWithoutNullStreams | undefined

/** Pre-spawns an nft process for the next script, because forking the agent is the slowest part of a small change. */
export function prespawnNft(): void {
  const [program, ...args] = nftStdinCommand
  if (prespawnedNft) return
  const child = spawn(program, args, { env: environmentForChildPrograms })
  const drop = (): void => {
    if (prespawnedNft === child) prespawnedNft = undefined
  }
  prespawnedNft = child.on('error', drop).on('exit', drop)
}

export function stopPrespawnedNft(): void {
  takePrespawnedNft(nftStdinCommand)?.kill('SIGKILL')
}

function takePrespawnedNft(commandLine: CommandLine): typeof prespawnedNft {
  const taken = commandLine.join() === nftStdinCommand.join() ? prespawnedNft : undefined
  if (taken) prespawnedNft = undefined
  return taken
}

export type FirewallCommandRunner = (words: CommandLine, input?: string) => Promise<unknown>

/** Returns the program's stdout, or rejects with a ProgramError that has its error message. */
export async function runProgram(
  commandLine: CommandLine,
  input = '',
  outputLengthMax?: number,
): Promise<string> {
  const outcome = await runProgramAllowingNonzeroExit(commandLine, input, outputLengthMax)
  // If the module of a match is missing, iptables may only warn, and write a rule that matches something else.
  const hasWrittenWrongRule =
    commandLine[0].endsWith('-restore') && /Extension \w+ revision/.test(outcome.stderr)
  if (outcome.exitCode === 0 && !hasWrittenWrongRule) return outcome.stdout
  const message = `${commandLine.join(' ')}: ${firstErrorLine(outcome)}`
  // An exit code above 128 is how a shell reports that the program was killed by a signal.
  throw outcome.exitCode > 128 ? new ProgramError(message) : new ProgramExitError(message)
}

/** Has the locale that the parsers expect. */
export const environmentForChildPrograms: NodeJS.ProcessEnv = {
  ...process.env,
  PATH: `${process.env.PATH ?? ''}:/usr/sbin:/sbin`,
  LC_ALL: 'C',
  // Python programs, such as ufw, consult this variable first.
  LANGUAGE: 'C',
}

export const firstErrorLine = ({ exitCode, stdout, stderr }: ProgramResult): string =>
  (stderr.trim() || stdout.trim()).split('\n')[0] || `exit code ${exitCode}`

export function toSpawnError(program: string, error: NodeJS.ErrnoException): ProgramError {
  const isAbsent = error.code === 'ENOENT'
  const cause = isAbsent ? 'is not there' : `cannot be run (${error.message})`
  return new ProgramError(`the program ${program} ${cause}`, isAbsent)
}

export const programTimeoutMs = 10_000

/** A `catch` handler that turns "program not installed" into undefined and rethrows any other error. */
export function ignoreMissingProgram(thrown: unknown): undefined {
  if (thrown instanceof ProgramError && thrown.isProgramMissing) return undefined
  throw thrown
}
