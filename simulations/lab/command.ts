/** Runs a command of the test rigs so that it cleans up, however it ends. After a kill, the next run does. */

import { once } from 'node:events'
import { Screen } from './screen.ts'

const hostsMax = 64
const interruption = new AbortController()
const cleanups = new Set<() => Promise<void>>()

/** Aborted by a signal or by closed output, as in `npm run demo | head`. The reason is the exit code. */
export const interrupted: AbortSignal = interruption.signal

/** Exits with the result of `main`. If that is 'stay', the command succeeds once it is interrupted. */
export async function runCommand(main: () => Promise<number | 'stay'>): Promise<never> {
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'])
    process.on(signal, () => interruption.abort(130))
  for (const output of [process.stdout, process.stderr])
    output.on('error', () => interruption.abort(141))
  const ended = once(interrupted, 'abort').then(() => Number(interrupted.reason))
  const result = await Promise.race([main(), ended]).catch(failed)
  let exitCode = result === 'stay' ? await ended.then(() => 0) : result
  // Pending operations fail when their hosts are removed, and nobody waits for them any more.
  process.on('unhandledRejection', () => undefined)
  for (const remove of cleanups) exitCode = await remove().then(() => exitCode, failed)
  process.exit(exitCode)
}

/** Returns a function that runs `remove` once. The command's end calls those that are left, oldest first. */
export function cleanup(remove: () => Promise<void>): () => Promise<void> {
  let removal: Promise<void> | undefined
  const removeOnce = (): Promise<void> => {
    removal ??= remove().finally(() => cleanups.delete(removeOnce))
    return removal
  }
  cleanups.add(removeOnce)
  return removeOnce
}

/** Parses the value of `--hosts`. */
export function hostCount(text: string, least: number): number {
  const count = Number(text)
  if (Number.isInteger(count) && count >= least && count <= hostsMax) return count
  throw new Error(`--hosts ${text}: give a whole number from ${least} to ${hostsMax}`)
}

function failed(error: unknown): number {
  new Screen().bad(error instanceof Error ? error.message : String(error))
  return 1
}
