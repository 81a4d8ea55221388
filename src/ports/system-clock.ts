/**
 * The real implementation of `Clock`, based on the machine's monotonic clock. The daemon schedules its timers through
 * it.
 */

import type { Clock } from './clock.ts'

/** The longest delay in ms that Node's timers support. A longer one would fire at once. */
const delayMsMax = 2 ** 31 - 1

export const systemClock: Clock = {
  now: () => performance.now(),
  schedule(at, callback) {
    let timer: NodeJS.Timeout
    const arm = () => {
      const delayMs = at - performance.now()
      if (delayMs > delayMsMax) timer = setTimeout(arm, delayMsMax)
      // Round up: a timer may fire up to a millisecond early, and the caller would then need a second timer.
      else timer = setTimeout(callback, Math.max(0, Math.ceil(delayMs)))
    }
    arm()
    return () => clearTimeout(timer)
  },
}
