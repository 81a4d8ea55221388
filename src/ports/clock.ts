/** A clock that can be replaced, so that the simulator controls time. */

import type { Millis } from '../core/step/rng.ts'

export interface Clock {
  /** Monotonic: never goes back and ignores changes of the wall clock. */
  now(): Millis
  /** Runs `callback` at or after the time `at`. Returns a function that cancels the timer. */
  schedule(at: Millis, callback: () => void): () => void
}

export const sleep = (clock: Clock, ms: Millis): Promise<void> =>
  new Promise((resolve) => clock.schedule(clock.now() + ms, resolve))

/** Polls until the condition holds or the time is up. */
export async function pollUntil(
  clock: Clock,
  condition: () => boolean | Promise<boolean>,
  { everyMs, withinMs = Number.POSITIVE_INFINITY }: { everyMs: Millis; withinMs?: Millis },
): Promise<void> {
  const endsAt = clock.now() + withinMs
  while (!(await condition()) && clock.now() < endsAt) await sleep(clock, everyMs)
}

/**
 * Runs `work` immediately and then repeatedly, each time after the delay that it returns. Stops on `stop`, or when
 * `work` returns undefined.
 */
export function runRepeatedly(
  clock: Clock,
  work: () => Promise<Millis | undefined>,
): { readonly firstRun: Promise<void>; stop(): Promise<void> } {
  let cancel = (): void => {}
  let isStopped = false
  const attempt = async (): Promise<void> => {
    const pauseMs = await work()
    if (isStopped || pauseMs === undefined) return
    cancel = clock.schedule(clock.now() + pauseMs, () => {
      latest = attempt()
    })
  }
  const firstRun = attempt()
  let latest = firstRun
  return {
    firstRun,
    stop: async () => {
      isStopped = true
      cancel()
      await latest
    },
  }
}
