/** Polling, for conditions that no event reports. */

import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises'

/** A function to poll. It returns undefined or false until the condition holds. */
type PollCondition<T> = () => T | undefined | false | Promise<T | undefined | false>

export interface PollOptions {
  readonly pauseMs?: number
  /**
   * If set, the pause grows to a tenth of the time waited so far, up to this limit, which saves CPU time in long waits.
   */
  readonly pauseMsMax?: number
}

/** Polls until `condition` returns a value. Returns undefined on timeout. */
export async function poll<T>(
  condition: PollCondition<T>,
  timeoutMs: number,
  { pauseMs = 100, pauseMsMax = pauseMs }: PollOptions = {},
): Promise<T | undefined> {
  const fromMs = performance.now()
  for (;;) {
    const answer = await condition()
    if (answer !== undefined && answer !== false) return answer
    const waitedMs = performance.now() - fromMs
    if (waitedMs > timeoutMs) return undefined
    // Cap the pause at the remaining time. Otherwise a result that arrives after the timeout would be accepted.
    const nextMs = Math.max(pauseMs, Math.min(waitedMs / 10, pauseMsMax, timeoutMs - waitedMs))
    await (nextMs > 0 ? sleep(nextMs) : nextTurn())
  }
}

/** Like `poll`, but rejects on timeout. `what` may be a function, so that the error can describe the last state. */
export async function until<T>(
  what: string | (() => string),
  condition: PollCondition<T>,
  timeoutMs = 30_000,
  options: PollOptions = {},
): Promise<T> {
  const answer = await poll(condition, timeoutMs, options)
  if (answer !== undefined) return answer
  throw new Error(`not within ${timeoutMs} ms: ${typeof what === 'string' ? what : what()}`)
}

/** Repeats `step` in the background. The returned function stops the loop, and rejects if a step failed. */
export function repeatInBackground(
  step: (turn: number) => Promise<unknown>,
  pauseMs: number,
): () => Promise<void> {
  let isStopped = false
  const repeating = (async () => {
    for (let turn = 0; !isStopped; turn += 1) {
      await step(turn)
      if (!isStopped) await sleep(pauseMs)
    }
  })()
  repeating.catch(() => undefined)
  return () => {
    isStopped = true
    return repeating
  }
}
