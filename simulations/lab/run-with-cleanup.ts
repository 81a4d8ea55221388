/**
 * Runs a test rig's main function, and cleans up no matter how it exits. The exception is SIGKILL, which leaves the
 * cleanup to the next run.
 */

import { once } from 'node:events'
import { LabConsole } from './lab-console.ts'

const hostsMax = 64
const interruption = new AbortController()
const cleanups = new Set<() => Promise<void>>()

/**
 * Aborts when the process receives a termination signal, or when its output is closed, as in `npm run demo | head`.
 * The abort reason is the exit code to use.
 */
export const interruptSignal: AbortSignal = interruption.signal

/**
 * Runs `main`, cleans up, and exits with the code that `main` returned. If `main` returns 'stay', the process keeps
 * running until it is interrupted, and then exits with 0.
 */
export async function runMainWithCleanup(main: () => Promise<number | 'stay'>): Promise<never> {
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'])
    process.on(signal, () => interruption.abort(130))
  for (const output of [process.stdout, process.stderr])
    output.on('error', () => interruption.abort(141))
  const ended = once(interruptSignal, 'abort').then(() => Number(interruptSignal.reason))
  const result = await Promise.race([main(), ended]).catch(reportFailure)
  let exitCode = result === 'stay' ? await ended.then(() => 0) : result
  // Operations that `main` started may still be running, and will fail as the cleanup removes their hosts. Ignore those
  // failures.
  process.on('unhandledRejection', () => undefined)
  for (const remove of cleanups) exitCode = await remove().then(() => exitCode, reportFailure)
  process.exit(exitCode)
}

/**
 * Registers a cleanup to run at exit, and returns a function that runs it early. Each cleanup runs at most once. At
 * exit, they run in the order of registration.
 */
export function registerCleanup(cleanup: () => Promise<void>): () => Promise<void> {
  let removal: Promise<void> | undefined
  const removeOnce = (): Promise<void> => {
    removal ??= cleanup().finally(() => cleanups.delete(removeOnce))
    return removal
  }
  cleanups.add(removeOnce)
  return removeOnce
}

/** Parses the value of `--hosts`. */
export function parseHostCount(text: string): number {
  const count = Number(text)
  if (Number.isInteger(count) && count >= 1 && count <= hostsMax) return count
  throw new Error(`--hosts ${text}: give a whole number from 1 to ${hostsMax}`)
}

function reportFailure(error: unknown): number {
  new LabConsole().failure(error instanceof Error ? error.message : String(error))
  return 1
}
