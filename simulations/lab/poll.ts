/** Asks again and again, for facts that no event reports. */

import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises'

/** Undefined and false mean "not yet". */
type Ask<T> = () => T | undefined | false | Promise<T | undefined | false>

/** Returns the first answer, or undefined at the time limit. */
export async function poll<T>(
  ask: Ask<T>,
  timeoutMs: number,
  { pauseMs = 100 } = {},
): Promise<T | undefined> {
  const end = performance.now() + timeoutMs
  for (;;) {
    const answer = await ask()
    if (answer !== undefined && answer !== false) return answer
    if (performance.now() > end) return undefined
    await (pauseMs > 0 ? sleep(pauseMs) : nextTurn())
  }
}

/** Like `poll`, but rejects at the time limit. A function for `what` can describe the last answer. */
export async function until<T>(
  what: string | (() => string),
  ask: Ask<T>,
  timeoutMs = 30_000,
  options: { readonly pauseMs?: number } = {},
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
