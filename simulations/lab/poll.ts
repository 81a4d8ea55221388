/** Asks again and again, for facts that no event reports. */

import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises'

/** Undefined and false mean "not yet". */
type Ask<T> = () => T | undefined | false | Promise<T | undefined | false>

export interface Pauses {
  readonly pauseMs?: number
  /** Lets the pause grow to a tenth of the time waited so far, up to this. Long waits then cost less CPU time. */
  readonly pauseMsMax?: number
}

/** Returns the first answer, or undefined at the time limit. */
export async function poll<T>(
  ask: Ask<T>,
  timeoutMs: number,
  { pauseMs = 100, pauseMsMax = pauseMs }: Pauses = {},
): Promise<T | undefined> {
  const fromMs = performance.now()
  for (;;) {
    const answer = await ask()
    if (answer !== undefined && answer !== false) return answer
    const waitedMs = performance.now() - fromMs
    if (waitedMs > timeoutMs) return undefined
    // A longer pause ends at the time limit, so that it cannot make a late answer count.
    const nextMs = Math.max(pauseMs, Math.min(waitedMs / 10, pauseMsMax, timeoutMs - waitedMs))
    await (nextMs > 0 ? sleep(nextMs) : nextTurn())
  }
}

/** Like `poll`, but rejects at the time limit. A function for `what` can describe the last answer. */
export async function until<T>(
  what: string | (() => string),
  ask: Ask<T>,
  timeoutMs = 30_000,
  options: Pauses = {},
): Promise<T> {
  const answer = await poll(ask, timeoutMs, options)
  if (answer !== undefined) return answer
  throw new Error(`not within ${timeoutMs} ms: ${typeof what === 'string' ? what : what()}`)
}

/** Repeats `step` in the background. The returned function stops it, and rejects if a step did. */
export function repeat(
  step: (turn: number) => Promise<unknown>,
  pauseMs: number,
): () => Promise<void> {
  let isOver = false
  const repeating = (async () => {
    for (let turn = 0; !isOver; turn += 1) {
      await step(turn)
      if (!isOver) await sleep(pauseMs)
    }
  })()
  repeating.catch(() => undefined)
  return () => {
    isOver = true
    return repeating
  }
}
